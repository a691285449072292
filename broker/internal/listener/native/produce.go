package native

import (
	"cmp"
	"context"
	"errors"
	"io"
	"time"

	"github.com/trunkline/trunkline/broker/internal/backend"
	"github.com/trunkline/trunkline/internal/budget"
	"github.com/trunkline/trunkline/internal/bufpool"
	"github.com/trunkline/trunkline/internal/failpoint"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
	"github.com/trunkline/trunkline/protocol/wire"
)

// produceStream carries the batches of one producer to one partition. The stream's own goroutine reads, another
// one writes acks.
type produceStream struct {
	c        *conn
	st       *stream
	producer *backend.Producer
	holder   budget.Holder
	ring     *ackRing
	id       protocol.ProducerID
	notices  *noticeTarget
	done     func(backend.Ack)  // ps.acked, bound once
	valid    func(batch.Header) // ps.validated, bound once
	ctx      context.Context    // ends when reading must: the connection, or the last ack was written

	unchecked []byte // the batch that append is passing on, until it is in the ring
	pushed    bool   // that batch is in the ring
}

// produce serves a produce stream. It returns the errors of opening; later ones are reported in acks.
func (c *conn) produce(st *stream, body []byte) error {
	var open wire.ProduceOpen
	if err := open.Decode(body); err != nil {
		return err
	}
	authorize := func() (*backend.Grant[*backend.Producer], error) {
		ctx, cancel := context.WithTimeout(c.ctx, c.srv.cfg.Limits.RequestTimeout)
		defer cancel()
		return c.principal.Produce(ctx, open)
	}
	return onLeader(c, st, protocol.KindProduceOpen, body, authorize, func(producer *backend.Producer) error {
		if err := st.accept(wire.AppendFrame(nil, protocol.KindProduceOpenOK, &producer.Opened)); err != nil {
			return err
		}
		id := cmp.Or(producer.Opened.Producer, open.Producer) // An idempotency key has an ID of its own.
		ps := &produceStream{c: c, st: st, producer: producer, id: id, ring: newAckRing(), notices: c.noticeTarget(c.srv.cfg.Self)}
		ps.done, ps.valid, ps.holder = ps.acked, ps.validated, producer.Holder()
		defer producer.OnSleep(st.evict)()
		ps.run()
		return nil
	})
}

// run reads batches until the end and waits for the last ack to be written.
func (ps *produceStream) run() {
	var cancel context.CancelFunc
	ps.ctx, cancel = context.WithCancel(ps.c.ctx)
	defer cancel()
	written := make(chan struct{})
	ps.c.spawn("produce-write", func() {
		defer close(written)
		defer ps.st.cutReading()
		defer cancel()
		ps.writeAcks(cancel)
	})
	err := ps.readBatches()
	if err != nil {
		ps.c.srv.metrics.refused(err.Code)
	}
	ps.ring.finish(err)
	<-written
}

// readBatches appends batches until the client ends the stream (nil) or breaks a rule.
func (ps *produceStream) readBatches() *protocol.Error {
	ps.producer.AwaitQuota(ps.ctx)
	for {
		b, err := ps.nextBatch()
		switch {
		case err == nil:
		case ps.c.ctx.Err() != nil:
			return ps.c.why()
		case ps.ctx.Err() != nil || errors.Is(err, io.EOF):
			return nil // an ack ended the stream, or the client did
		case ps.st.evicted.Load():
			return errIdle
		default:
			if pe := readError(err); pe != nil {
				return pe
			}
			// The client reset the stream: nobody is there to read acks.
			ps.st.Reset(protocol.CodeClosing)
			return nil
		}
		if !ps.append(b) {
			return nil
		}
	}
}

// nextBatch reads one produce frame's body, once there is room for it.
func (ps *produceStream) nextBatch() ([]byte, error) {
	h, err := ps.st.header()
	if err != nil {
		return nil, err
	}
	ps.c.heard.Store(true)
	ps.notices.published()
	if h.Kind != protocol.KindProduce {
		return nil, protocol.Errorf(protocol.CodeUnexpectedFrame, "a %s frame on a produce stream", h.Kind)
	}
	if h.Length > ps.producer.MaxBatchBytes() {
		return nil, protocol.Errorf(protocol.CodeBatchTooLarge, "batch of %d bytes, at most %d are allowed",
			h.Length, ps.producer.MaxBatchBytes())
	}
	free, drained := ps.ring.hasSpace()
	if !free {
		return nil, protocol.Errorf(protocol.CodeInvalidRequest, "more than %d batches in flight",
			protocol.MaxInFlightBatches)
	}
	ps.c.holdBack(h.Length)
	defer ps.c.holdBack(-h.Length)
	return bodyReader{ps.c, ps.st, ps.ctx, ps.producer.Holder()}.body(h.Length, drained)
}

// append checks a batch and hands it to the partition. False means that reading is over: an ack says why.
func (ps *produceStream) append(b []byte) bool {
	ps.c.holdBack(len(b))
	defer ps.c.holdBack(-len(b))
	failpoint.Hit("beforeDecode")
	ps.producer.Received(ps.st.lastRead)
	ps.unchecked, ps.pushed = b, false
	err := ps.producer.Append(ps.ctx, b, ps.valid, ps.done)
	if err == nil {
		return true
	}
	ending := ps.ctx.Err() != nil
	if ending {
		err = ps.c.why()
	}
	switch {
	case ps.pushed:
		ps.answered(ps.ring.refuse(backend.Ack{Err: ps.producer.Hinted(err)}))
	case ending: // the error is not about the batch, whose header may be damaged
		ps.drop(b, backend.AsError(err))
	default:
		ps.refuse(b, backend.AsError(err))
	}
	return false
}

// validated reserves the ack of the batch that has just passed its checks.
func (ps *produceStream) validated(h batch.Header) {
	failpoint.Hit("beforeDispatch")
	ps.ring.push(&h, ps.unchecked, time.Now())
	ps.unchecked, ps.pushed = nil, true
}

// drop ends the stream with an Error frame instead of an ack for the batch.
func (ps *produceStream) drop(b []byte, why *protocol.Error) {
	ps.c.release(ps.holder, len(b))
	ps.ring.finish(why)
}

// refuse ends the stream at a batch that has failed its checks. A batch whose records break a rule gets an ack, because
// after an Error frame the client must take its outcome for unknown.
func (ps *produceStream) refuse(b []byte, why *protocol.Error) {
	h, err := batch.ParseHeader(b)
	if err != nil || h.Producer != ps.id || why.Code != protocol.CodeInvalidRequest {
		ps.drop(b, why)
		return
	}
	ps.ring.push(&h, b, time.Now())
	ps.answered(ps.ring.refuse(backend.Ack{Err: why}))
}

// acked answers the oldest batch that the partition has. It is called by the partition and does not block.
func (ps *produceStream) acked(a backend.Ack) {
	if a.Err != nil {
		a.Err = ps.producer.Hinted(a.Err)
	}
	ps.answered(ps.ring.complete(a))
}

func (ps *produceStream) answered(e ackEntry) {
	ps.c.release(ps.holder, e.size)
	ps.c.srv.cfg.Published.Observe(&e.ack, e.size, e.unpacked, e.count, time.Since(e.at))
	if e.ack.Err != nil {
		ps.c.srv.metrics.refused(e.ack.Err.Code)
	} else {
		bufpool.Put(e.body) // Raft has its own copy
	}
}

// writeAcks writes acks, as many with one write as are due, until the last one. It calls ending before it stops the
// reader, which would otherwise take that for a reset by the client, and reset the stream with the last ack unsent.
func (ps *produceStream) writeAcks(ending func()) {
	var buf []byte
	for {
		var last bool
		bytes, records := ps.producer.BatchSize()
		buf, last = ps.ring.take(buf[:0], bytes, records)
		if len(buf) > 0 {
			failpoint.Hit("beforeAckWrite")
			if ps.st.write(buf) != nil {
				return
			}
		}
		if last {
			ending()
			ps.st.end(protocol.CodeClosing)
			return
		}
		select {
		case <-ps.ring.wake:
		case <-ps.st.Context().Done(): // the client reads no more, or the connection is gone
			ps.st.StopReading(protocol.CodeClosing)
			return
		}
	}
}
