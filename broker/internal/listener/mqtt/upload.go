package mqtt

import (
	"bytes"
	"context"
	"time"

	"github.com/trunkline/trunkline/broker/internal/listener/mqtt/packet"
)

// upload charges a large packet to the broker's budget as its bytes arrive.
//
// Incomplete packets could fill the budget and wait for each other for ever. An upload that is stuck therefore queues for
// Server.overdraft, which lets a few at a time finish within the reserve above the budget's limit.
type upload struct {
	server       *Server
	ctx          context.Context // ends when the packet has been handled
	length, held int
	queued       bool          // for the overdraft
	mayOverdraw  chan struct{} // closed when it has the overdraft
}

// charge waits until the budget has room for n bytes that have arrived.
func (u *upload) charge(n int) error {
	if u.held > 0 && !u.queued {
		stuck := time.AfterFunc(overdraftDelay, u.overdraw)
		defer func() { u.queued = !stuck.Stop() }()
	}
	err := u.server.cfg.InFlight.Acquire(u.ctx, n, u.mayOverdraw)
	if err == nil {
		u.held += n
	}
	return err
}

func (u *upload) overdraw() {
	if u.server.overdraft.Acquire(u.ctx, int64(u.length)) == nil {
		close(u.mayOverdraw)
		<-u.ctx.Done()
		u.server.overdraft.Release(int64(u.length))
	}
}

// serveLarge is servePacket within the broker's budget.
func (c *conn) serveLarge(h packet.Header) error {
	if err := c.fill(largeReadBytes); err != nil {
		return err
	}
	if h.Type == packet.Publish { // a client that waits for its quota must not hold the budget meanwhile
		if err := c.session.Prepay(c.ctx, h.Length); err != nil {
			return err
		}
	}
	ctx, cancel := context.WithCancel(c.ctx)
	defer cancel()
	u := &upload{server: c.server, ctx: ctx, length: h.Length, mayOverdraw: make(chan struct{})}
	defer func() { c.server.cfg.InFlight.Release(u.held) }()
	return c.servePacket(h, u)
}

// readLarge reads the rest of a body that exceeds the buffer, and returns all of it in new memory. A CONNECT has no upload.
func (c *conn) readLarge(part []byte, length int, u *upload) ([]byte, error) {
	parts := [][]byte{part}
	defer func() {
		for _, borrowed := range parts[1:] {
			largeBuffers.Put((*[largeReadBytes]byte)(borrowed[:largeReadBytes]))
		}
	}()
	for {
		if u != nil {
			if err := u.charge(len(part)); err != nil {
				return nil, err
			}
		}
		if length -= len(part); length == 0 {
			return bytes.Join(parts, nil), nil
		}
		part = largeBuffers.Get().(*[largeReadBytes]byte)[:min(length, largeReadBytes)]
		parts = append(parts, part)
		for rest := part; len(rest) > 0; {
			if err := c.awaitInput(); err != nil {
				return nil, err
			}
			n, err := c.stream.Read(rest)
			if rest = rest[n:]; n == 0 && err != nil { // otherwise the next read repeats the error
				return nil, c.readFailure(err)
			}
		}
	}
}
