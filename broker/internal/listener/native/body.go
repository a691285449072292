package native

import (
	"context"
	"errors"
	"io"

	"github.com/trunkline/trunkline/internal/budget"
	"github.com/trunkline/trunkline/internal/bufpool"
)

// bodyReader reads the large frames of a stream within the budgets of its connection and of the broker.
type bodyReader struct {
	c      *conn
	st     *stream
	ctx    context.Context
	holder budget.Holder
}

// body reads the n bytes of a batch once there is room for all of them, so that readers never wait for each other's
// memory. None of the stream's batches is in flight once drained is closed.
func (r bodyReader) body(n int, drained <-chan struct{}) ([]byte, error) {
	if err := r.c.inFlight.Acquire(r.ctx, n, drained); err != nil {
		return nil, err
	}
	memory := r.c.srv.cfg.Budgets().Publishes
	if err := memory.Acquire(r.ctx, r.holder, memory.Clamp(n)); err != nil {
		r.c.inFlight.Release(n)
		return nil, err
	}
	b := bufpool.Get(n)
	_, err := r.st.readFull(b, r.c.srv.cfg.Limits.BodyTimeout)
	if err == nil {
		return b, nil
	}
	r.c.release(r.holder, n)
	if errors.Is(err, io.EOF) {
		err = io.ErrUnexpectedEOF
	}
	return nil, err
}

// release returns the n bytes of a batch.
func (c *conn) release(h budget.Holder, n int) {
	c.inFlight.Release(n)
	memory := c.srv.cfg.Budgets().Publishes
	memory.Release(h, memory.Clamp(n))
}
