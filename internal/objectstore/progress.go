package objectstore

import (
	"context"
	"crypto/tls"
	"io"
	"net/http"
	"net/http/httptrace"
)

// maxUnreportedBytes bounds one read, so that a slow one is seen to advance.
const maxUnreportedBytes = 64 << 10

type progressKey struct{}

// WithProgress returns a context whose calls of a [Store] run f whenever they advance, with the number of bytes that they
// have received or passed on. Bytes that were passed on may still wait in a buffer. Functions that ctx already has run too.
// f must be safe for concurrent use, and may run after the call has returned.
func WithProgress(ctx context.Context, f func(bytes int)) context.Context {
	return context.WithValue(ctx, progressKey{}, func(bytes int) {
		f(bytes)
		ReportProgress(ctx, bytes)
	})
}

// ReportProgress runs the functions of [WithProgress].
func ReportProgress(ctx context.Context, bytes int) {
	if f, ok := ctx.Value(progressKey{}).(func(int)); ok {
		f(bytes)
	}
}

type progressReader struct {
	ctx context.Context
	io.ReadCloser
}

func (r progressReader) Read(p []byte) (int, error) {
	n, err := r.ReadCloser.Read(p[:min(len(p), maxUnreportedBytes)])
	if n > 0 {
		ReportProgress(r.ctx, n)
	}
	return n, err
}

// progressTransport reports each step of a request. On a congested link, even a handshake takes seconds.
type progressTransport struct{ http.RoundTripper }

func (t progressTransport) RoundTrip(req *http.Request) (*http.Response, error) {
	ctx := req.Context()
	step := func(err error) {
		if err == nil {
			ReportProgress(ctx, 0)
		}
	}
	req = req.WithContext(httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{
		DNSDone:          func(info httptrace.DNSDoneInfo) { step(info.Err) },
		ConnectDone:      func(_, _ string, err error) { step(err) },
		TLSHandshakeDone: func(_ tls.ConnectionState, err error) { step(err) },
	}))
	if req.Body != nil && req.Body != http.NoBody {
		req.Body = progressReader{ctx, req.Body}
	}
	resp, err := t.RoundTripper.RoundTrip(req)
	if step(err); err == nil {
		resp.Body = progressReader{ctx, resp.Body}
	}
	return resp, err
}
