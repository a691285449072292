package native

import (
	"context"
	"time"

	"github.com/trunkline/trunkline/broker/internal/backend"
	"github.com/trunkline/trunkline/internal/xslices"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/frame"
	"github.com/trunkline/trunkline/protocol/wire"
)

// request serves a request stream: one request, one response, if need be after others of its connection.
func (c *conn) request(st *stream, body []byte) error {
	req, err := decodeRequest(protocol.KindRequest, body)
	if err != nil {
		return err
	}
	ctx, cancel := c.openContext(st, c.srv.cfg.Limits.RequestTimeout)
	defer cancel()
	done, err := c.acquireRequest(ctx)
	if err != nil {
		return c.respond(st, failed(err))
	}
	defer done()
	return c.respond(st, c.answer(ctx, req))
}

// decodeRequest refuses a request in the wrong kind of frame, because the kind decides which quotas and budgets apply.
func decodeRequest(kind protocol.Kind, body []byte) (*wire.Request, error) {
	req := &wire.Request{}
	if err := req.Decode(body); err != nil {
		return nil, err
	}
	if req.FrameKind() != kind {
		return nil, protocol.Errorf(protocol.CodeUnexpectedFrame, "the request belongs in a %s frame", req.FrameKind())
	}
	return req, nil
}

// acquireRequest waits for a place among the requests of the connection. It is held until the response is taken, which is in memory as long.
func (c *conn) acquireRequest(ctx context.Context) (done func(), err error) {
	if c.principal.IsBroker() { // its requests may depend on each other
		return func() {}, nil
	}
	select {
	case c.requests <- struct{}{}:
		return func() { <-c.requests }, nil
	case <-ctx.Done():
		return nil, protocol.Errorf(protocol.CodeOverloaded,
			"this connection stayed at its limit of %d requests in progress or with unread responses", cap(c.requests))
	}
}

// respond writes the response and the end of the stream.
func (c *conn) respond(st *stream, resp *wire.Response) error {
	if resp.Error != nil {
		c.srv.metrics.refused(resp.Error.Code)
	}
	b := wire.AppendFrame(nil, protocol.KindResponse, resp)
	if size := len(b) - frame.HeaderSize; size > protocol.MaxMetadataBytes {
		return protocol.Errorf(protocol.CodeLimitExceeded, "the response has %d bytes, at most %d are allowed",
			size, protocol.MaxMetadataBytes)
	}
	return writeResponse(st, b)
}

// writeResponse writes a response frame and the end of the stream. A small one goes before records: taking turns with
// many partitions on a slow link, it would come so late that the client takes the broker for dead.
func writeResponse(st *stream, response []byte) error {
	if len(response) <= maxWriteBytes {
		st.Prefer()
	}
	if err := st.write(response); err != nil {
		return err
	}
	st.end(protocol.CodeClosing)
	return nil
}

// answer serves one request.
func (c *conn) answer(ctx context.Context, req *wire.Request) *wire.Response {
	began := time.Now()
	resp, err := c.principal.Do(ctx, req)
	c.srv.metrics.requests.WithLabelValues(backend.RequestKind(req)).Observe(time.Since(began).Seconds())
	if err != nil {
		if c.ctx.Err() != nil && req.CommitTransaction == nil { // the connection's code could say that nothing took effect
			err = c.why()
		}
		return failed(err)
	}
	return resp
}

func failed(err error) *wire.Response {
	e := wire.ErrorFrom(err)
	e.Message = backend.Truncate(e.Message, backend.MaxErrorMessage)
	return &wire.Response{Error: &e}
}

// forward passes a request on to the broker that it is for. That broker checks the client's rights and writes the
// audit.
func (c *conn) forward(st *stream, body []byte) error {
	var m wire.Forward
	if err := m.Decode(body); err != nil {
		return err
	}
	if m.Broker == c.srv.cfg.Self {
		return c.request(st, m.Request)
	}
	ctx, cancel := c.openContext(st, leaderWait)
	defer cancel()
	done, err := c.acquireRequest(ctx)
	if err != nil {
		return err
	}
	defer done()
	up, response, err := c.reach(ctx, m.Broker, protocol.KindRequest, m.Request)
	if err != nil {
		return err
	}
	up.Release()
	return writeResponse(st, c.readvertise(response))
}

// readvertise puts the addresses of the client's listener into metadata from another broker, which does not know where
// the client has connected.
func (c *conn) readvertise(response []byte) []byte {
	var resp wire.Response
	if c.listener.Name == "" || resp.Decode(response[frame.HeaderSize:]) != nil || resp.Metadata == nil {
		return response
	}
	resp.Metadata.Brokers = xslices.Map(resp.Metadata.Brokers, c.listener.Advertise)
	return wire.AppendFrame(nil, protocol.KindResponse, &resp)
}
