package transport

import (
	"context"
	"crypto/tls"
	"net"
)

// DialInProcess returns the client's end of a connection that has neither a socket nor TLS, and otherwise behaves like
// one over TCP. It takes no lease, so the caller must bound the number of these connections.
func (l *Listener) DialInProcess(ctx context.Context) (net.Conn, error) {
	client, server := net.Pipe()
	select {
	case l.pipes <- pipe{server}:
		return client, nil
	case <-l.ctx.Done():
		return nil, ErrClosed
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
}

func (l *Listener) acceptPipes(cfg *Config) {
	for {
		select {
		case c := <-l.pipes:
			l.serving.Go(func() { l.serveSession(c, &tls.ConnectionState{}, nil, cfg) })
		case <-l.ctx.Done():
			return
		}
	}
}

// pipe has an address that makes sense in the audit log and the list of clients.
type pipe struct{ net.Conn }

func (pipe) RemoteAddr() net.Addr { return pipeAddr{} }

type pipeAddr struct{}

func (pipeAddr) Network() string { return "pipe" }
func (pipeAddr) String() string  { return "in-process" }
