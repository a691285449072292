package native

import (
	"context"
	"errors"
	"io"
	"sync"

	"github.com/trunkline/trunkline/broker/internal/backend"
	"github.com/trunkline/trunkline/internal/engine/framesink"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/frame"
	"github.com/trunkline/trunkline/protocol/wire"
)

// consume serves a consume stream. The stream's own goroutine reads, and another one delivers.
func (c *conn) consume(st *stream, body []byte) error {
	var open wire.ConsumeOpen
	if err := open.Decode(body); err != nil {
		return err
	}
	authorize := func() (*backend.Grant[*backend.Consumer], error) { return c.principal.Consume(open) }
	return onLeader(c, st, protocol.KindConsumeOpen, body, authorize, func(member *backend.Consumer) error {
		defer member.Close()
		if err := st.writeFrame(protocol.KindConsumeOpenOK, &member.Opened); err != nil {
			return err
		}
		c.runStream(st, consumerRecipient{member}, func() error { return c.readConsumer(st, member) })
		return nil
	})
}

// join serves a membership stream, which tells the consumer which partitions to open.
func (c *conn) join(st *stream, body []byte) (err error) {
	var m wire.Join
	if err := m.Decode(body); err != nil {
		return err
	}
	grant, err := c.principal.Join(m)
	if err != nil {
		return err
	}
	defer func() { grant.Close(err) }()
	if m.Broker != c.srv.cfg.Self {
		return c.openAt(m.Broker, st, protocol.KindJoin, body)
	}
	return openHere(c, st, grant, func(member *backend.Consumer) error {
		defer member.Close()
		c.runStream(st, consumerRecipient{member}, func() error { return c.readConsumer(st, member) })
		return nil
	})
}

// recipient is the broker's end of a stream on which records go out and answers come in.
type recipient interface {
	Wait(context.Context) error
	fill(*framesink.Sink) error
	HoldRecords(bool)
	Leave()
	End(*protocol.Error)
}

type consumerRecipient struct{ *backend.Consumer }

func (r consumerRecipient) fill(s *framesink.Sink) error { return r.Fill(s) }

// runStream runs an open stream until its end. read takes what the client says.
func (c *conn) runStream(st *stream, member recipient, read func() error) {
	ctx, cancel := context.WithCancel(c.ctx)
	defer cancel()
	unlink := context.AfterFunc(st.Context(), cancel) // the client reads no more, or the connection is gone
	defer unlink()
	delivered := make(chan struct{})
	c.spawn("consume-write", func() {
		defer close(delivered)
		defer st.cutReading()
		defer cancel()
		c.deliver(ctx, st, member)
	})
	err := read()
	pe := readError(err)
	switch {
	case c.ctx.Err() != nil:
		member.End(c.why())
	case ctx.Err() != nil: // delivery is over
	case errors.Is(err, io.EOF):
		// The client has said all it had to say; it may still want to hear that it is committed.
		member.Leave()
	case pe != nil:
		member.End(pe)
	default:
		cancel()
	}
	<-delivered
}

// readConsumer takes the client's frames until the stream ends or breaks a rule.
func (c *conn) readConsumer(st *stream, member *backend.Consumer) error {
	r := frame.NewReader(st)
	r.Only(protocol.KindCredit, protocol.KindAck, protocol.KindRelease, protocol.KindExtend)
	for {
		k, body, err := r.Next()
		if err != nil {
			return err
		}
		c.heard.Store(true)
		if err := framesink.Dispatch(member, k, body); err != nil {
			return err
		}
	}
}

// keepBuffer is the largest delivery buffer that is kept for the next delivery.
const keepBuffer = 512 << 10

var buffers = sync.Pool{New: func() any { return &framesink.Sink{Frames: make([]byte, 0, 160<<10)} }}

// deliver writes what the consumer is due until the stream's end. A buffer is held only while there is
// something to write, so that idle consumers cost little.
func (c *conn) deliver(ctx context.Context, st *stream, member recipient) {
	for expected, last := 0, false; !last; {
		if member.Wait(ctx) != nil && c.interrupt(st, member) {
			return
		}
		expected, last = c.deliverOnce(ctx, st, member, expected)
	}
}

// interrupt handles the end of a stream's context, and reports whether the stream has ended. Otherwise the next fill
// tells the client why its connection closes.
func (c *conn) interrupt(st *stream, member recipient) (ended bool) {
	if c.ctx.Err() != nil {
		member.End(c.why())
		return false
	}
	st.Reset(protocol.CodeClosing)
	st.StopReading(protocol.CodeClosing)
	return true
}

// deliverOnce writes what is due now. It returns the size of that, and whether the stream has ended. The size is known
// only afterwards, so it reserves the expected size.
func (c *conn) deliverOnce(ctx context.Context, st *stream, member recipient, expected int) (size int, last bool) {
	memory, holder := c.srv.cfg.Budgets().Deliveries, c.principal.Holder()
	held := memory.Clamp(max(c.srv.cfg.ChunkBytes, expected))
	if !memory.TryAcquire(holder, held) && !c.awaitDeliveryMemory(ctx, st, member, held) {
		return 0, true
	}
	defer func() { memory.Release(holder, held) }()
	sink := buffers.Get().(*framesink.Sink)
	buf := sink.Frames
	err := member.fill(sink)
	b := sink.Frames
	if needed := memory.Clamp(len(b)); needed > held {
		memory.Resize(holder, held, needed)
		held = needed
	}
	last = c.writeFilled(st, b, err)
	if cap(b) <= keepBuffer {
		buf = b
	}
	sink.Frames = buf[:0]
	buffers.Put(sink)
	return len(b), last
}

// awaitDeliveryMemory acquires n bytes, and meanwhile writes the stream's control messages, which need no budget. If
// the stream ends first, it reports false and holds nothing.
func (c *conn) awaitDeliveryMemory(ctx context.Context, st *stream, member recipient, n int) (ok bool) {
	memory, holder := c.srv.cfg.Budgets().Deliveries, c.principal.Holder()
	waiting, stop := context.WithCancel(ctx)
	acquired := make(chan bool, 1)
	go func() {
		acquired <- memory.Acquire(waiting, holder, n) == nil
		stop()
	}()
	defer func() {
		if stop(); <-acquired && !ok {
			memory.Release(holder, n)
		}
	}()
	member.HoldRecords(true)
	defer member.HoldRecords(false)
	for {
		var sink framesink.Sink
		if err := member.fill(&sink); c.writeFilled(st, sink.Frames, err) {
			return false
		}
		_ = member.Wait(waiting) // the contexts tell why it has failed
		if waiting.Err() != nil && ctx.Err() == nil {
			return true
		}
		if ctx.Err() != nil && c.interrupt(st, member) {
			return false
		}
	}
}

// writeFilled writes the frames and the error of a fill, and reports whether the stream has ended.
func (c *conn) writeFilled(st *stream, b []byte, err error) (last bool) {
	if pe, ok := errors.AsType[*protocol.Error](err); ok {
		c.srv.metrics.refused(pe.Code)
		b = appendError(b, pe)
	}
	if len(b) > 0 && st.write(b) != nil {
		return true
	}
	if err != nil {
		st.end(protocol.CodeClosing)
	}
	return err != nil
}
