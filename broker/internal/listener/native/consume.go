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
	for expected := 0; ; {
		err := member.Wait(ctx)
		if err != nil && c.ctx.Err() == nil {
			st.Reset(protocol.CodeClosing)
			st.StopReading(protocol.CodeClosing)
			return
		}
		if err != nil {
			member.End(c.why())
		}
		var last bool
		if expected, last = c.deliverOnce(st, member, expected); last {
			return
		}
	}
}

// deliverOnce writes what is due now. It returns the size of that, and whether the stream has ended. The size is known
// only afterwards, so it reserves the expected size.
func (c *conn) deliverOnce(st *stream, member recipient, expected int) (size int, last bool) {
	memory, holder := c.srv.cfg.Budgets().Deliveries, c.principal.Holder()
	held := max(c.srv.cfg.ChunkBytes, expected)
	if err := memory.Acquire(st.Context(), holder, held); err != nil {
		return 0, true
	}
	defer func() { memory.Release(holder, held) }()
	sink := buffers.Get().(*framesink.Sink)
	buf := sink.Frames
	err := member.fill(sink)
	b := sink.Frames
	if len(b) > held {
		memory.Resize(holder, held, len(b))
		held = len(b)
	}
	if pe, ok := errors.AsType[*protocol.Error](err); ok {
		c.srv.metrics.refused(pe.Code)
		b = appendError(b, pe)
	}
	if len(b) > 0 && st.write(b) != nil {
		err = io.ErrClosedPipe
	} else if err != nil {
		st.end(protocol.CodeClosing)
	}
	if cap(b) <= keepBuffer {
		buf = b
	}
	sink.Frames = buf[:0]
	buffers.Put(sink)
	return len(b), err != nil
}
