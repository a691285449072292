package client

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"time"

	"github.com/trunkline/trunkline/client/internal/cluster"
	"github.com/trunkline/trunkline/client/internal/conn"
	"github.com/trunkline/trunkline/internal/bufpool"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
	"github.com/trunkline/trunkline/protocol/wire"
)

// errLeft ends the stream of a consumer that leaves.
var errLeft = errors.New("left")

// stream runs one consume stream.
func (pc *partitionConsumer) stream(ctx context.Context, cn *conn.Conn, leader cluster.Leader) (bool, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	if !pc.co.subscribes() {
		release, err := cn.AdmitReader()
		if err != nil {
			return false, err
		}
		defer release()
	}
	st, err := cn.OpenStream(ctx)
	if err != nil {
		return false, err
	}
	defer st.Abort()
	defer cn.Consume()()
	stop := context.AfterFunc(ctx, st.Abort)
	defer stop()
	if pc.co.name != "" { // the broker counts the consumer before the client learns that the stream is open
		if !pc.co.beginJoin() {
			return false, cluster.Stop(errLeft)
		}
		defer pc.co.endJoin()
	}
	if err := pc.begin(st, pc.openFrame(leader, cancel), cancel); err != nil {
		if cause := context.Cause(ctx); cause != nil {
			err = cause
		}
		return false, pc.ended(err, true)
	}
	var wg sync.WaitGroup
	var progress bool
	heard := func(bytes int) { pc.co.c.cluster.Used(cn, pc.tp, leader, 1, bytes) }
	wg.Go(func() { cancel(pc.read(st, heard, &progress)) })
	if err := pc.write(ctx, st); err != nil {
		cancel(err)
	}
	st.Abort()
	wg.Wait()
	pc.interrupted()
	pc.co.startCallbacks()
	return progress, pc.ended(context.Cause(ctx), false)
}

// read handles the broker's frames until the stream ends.
func (pc *partitionConsumer) read(st *conn.Stream, heard func(bytes int), progress *bool) error {
	for {
		kind, body, err := pc.nextFrame(st)
		if err != nil {
			return err
		}
		heard(len(body))
		err = pc.frame(kind, body)
		pc.co.startCallbacks()
		if err != nil {
			return err
		}
		*progress = *progress || kind == protocol.KindDeliver || kind == protocol.KindActivate
		if pc.finished() {
			return io.EOF
		}
	}
}

func (pc *partitionConsumer) nextFrame(st *conn.Stream) (protocol.Kind, []byte, error) {
	if pc.co.lends.Load() {
		return st.NextIn(bufpool.Get)
	}
	return st.NextOwned()
}

// finished reports whether a reader has fetched everything up to its end.
func (pc *partitionConsumer) finished() bool {
	pc.co.mu.Lock()
	defer pc.co.mu.Unlock()
	return pc.received >= pc.end
}

// ended decides what the end of a stream means. If opening is set, the stream was never accepted.
func (pc *partitionConsumer) ended(err error, opening bool) error {
	pc.co.mu.Lock()
	defer pc.co.mu.Unlock()
	if pc.outdated {
		return cluster.ErrMoved
	}
	err = pc.mode.refused(err, opening)
	// The position was once in the log, so the next stream finds out whether the replica lags or records are lost.
	positionMissing := errors.Is(err, ErrOffsetOutOfRange) && pc.wasOpened && !pc.start.resumes()
	if positionMissing || errors.Is(err, protocol.ErrStaleActivation) {
		return cluster.Retry(err)
	}
	return err
}

// begin opens the partition on a new stream.
func (pc *partitionConsumer) begin(st *conn.Stream, open *wire.ConsumeOpen, cancel context.CancelCauseFunc) error {
	defer pc.co.startCallbacks()
	return openConsume(st, open, cancel, pc.accepted)
}

// openConsume sends the first frame of a consume stream, and passes the answer to accept.
func openConsume(st *conn.Stream, open *wire.ConsumeOpen, cancel context.CancelCauseFunc, accept func(*wire.ConsumeOpenOK) error) error {
	timeout := time.AfterFunc(openTimeout, func() { cancel(errOpenTimeout) })
	defer timeout.Stop()
	if err := st.WriteFrame(protocol.KindConsumeOpen, open); err != nil {
		return err
	}
	body, err := st.Expect(protocol.KindConsumeOpenOK)
	if err != nil {
		return err
	}
	var ok wire.ConsumeOpenOK
	if err := ok.Decode(body); err != nil {
		return err
	}
	return accept(&ok)
}

func (pc *partitionConsumer) openFrame(leader cluster.Leader, endStream context.CancelCauseFunc) *wire.ConsumeOpen {
	pc.co.mu.Lock()
	defer pc.co.mu.Unlock()
	pc.wanted = false
	o := &wire.ConsumeOpen{
		Topic: pc.tp.Topic, Partition: pc.tp.Partition,
		Subscription: pc.co.name, Consumer: pc.co.cfg.consumer, From: wire.From{Kind: wire.FromKind(pc.start.kind), Value: pc.start.value},
		CreditBytes: uint32(pc.co.cfg.credit), GraceMillis: uint32(pc.co.cfg.grace.Milliseconds()),
		AnyReplica: leader.AnyReplica, Current: leader.Current,
		StopAtEnd: pc.co.cfg.stopAtEnd, Keys: pc.selection(), Sparse: true, ChecksSkipped: true,
	}
	pc.endStream, pc.anyReplica, pc.selects, pc.outdated = endStream, o.AnyReplica, o.Keys != nil, false
	pc.stale = leader.Stale
	pc.mode.request(o)
	return o
}

// accepted begins a stream that was accepted.
func (pc *partitionConsumer) accepted(ok *wire.ConsumeOpenOK) error {
	pc.co.mu.Lock()
	defer pc.co.mu.Unlock()
	if pc.outdated {
		return cluster.ErrMoved
	}
	pc.drop()
	if gaps := ok.Skipped.Gaps(); gaps.End() > pc.gaps.End() {
		pc.gaps = gaps
		if err := pc.mode.recovered(ok); err != nil {
			return cluster.Stop(err)
		}
	}
	if err := pc.mode.attach(ok); err != nil {
		return err
	}
	pc.lastErr, pc.freed = nil, 0
	pc.streaming, pc.wasOpened = true, true
	pc.markPositioned()
	return nil
}

// interrupted notes that the stream is gone.
func (pc *partitionConsumer) interrupted() {
	pc.co.mu.Lock()
	defer pc.co.mu.Unlock()
	pc.streaming, pc.moving = false, false
	pc.mode.detach()
	pc.co.notifyChanged()
}

// frame acts on one frame.
func (pc *partitionConsumer) frame(kind protocol.Kind, body []byte) error {
	switch kind {
	case protocol.KindDeliver:
		return pc.deliver(body)
	case protocol.KindGap:
		var m wire.Gap
		return decodeThen(&m, body, func() { pc.gap(&m) })
	}
	return pc.mode.handle(kind, body)
}

// decodeThen decodes a message and acts on it.
func decodeThen(m interface{ Decode([]byte) error }, body []byte, act func()) error {
	if err := m.Decode(body); err != nil {
		return err
	}
	act()
	return nil
}

// deliver checks a deliver frame and buffers its batches.
func (pc *partitionConsumer) deliver(body []byte) error {
	h, rest, err := wire.ParseDeliverHeader(body)
	if err != nil {
		return err
	}
	var list []fetched
	var frame *reusableFrame
	if pc.co.lends.Load() {
		frame = &reusableFrame{body: body}
	}
	for len(rest) > 0 {
		var b []byte
		b, rest, err = batch.Split(rest)
		if err != nil {
			return fmt.Errorf("delivery: %w", err)
		}
		bh, err := batch.Check(b, protocol.MaxBatchBytesLimit)
		if err != nil {
			return cluster.Retry(fmt.Errorf("delivery: %w", err))
		}
		list = append(list, fetched{header: bh, bytes: b, frame: frame})
		if frame != nil && !list[len(list)-1].empty() {
			frame.batches++
		}
	}
	pc.co.mu.Lock()
	defer pc.co.mu.Unlock()
	if pc.outdated {
		return cluster.ErrMoved
	}
	if err := pc.mode.delivered(h, list); err != nil {
		return err
	}
	if n := len(list); n > 0 && !list[n-1].empty() {
		// A stream with a key selection stays where it is: resuming it may need a majority, or restart a watch.
		pc.behind = !pc.selects && pc.bulk.IsBacklog(list[n-1].header.AppendTime)
	}
	pc.co.offer(pc)
	pc.returnCredit()
	return nil
}

// checkNext checks that a batch is the next one.
func (pc *partitionConsumer) checkNext(h *batch.Header) error {
	if h.BaseOffset > pc.received || h.Next() <= pc.received {
		return cluster.Retry(fmt.Errorf("delivery: got records %d to %d, expected %d", h.BaseOffset, h.Next()-1, pc.received))
	}
	pc.received = h.Next()
	return nil
}

// keep buffers a batch, unless it was handed out before the stream was lost.
func (pc *partitionConsumer) keep(f fetched) {
	if f.header.Next() > pc.pos {
		pc.buf = append(pc.buf, f)
	} else {
		pc.freed += len(f.bytes)
	}
}

// gap queues a gap behind what is buffered. It leaves out the records that the application received before the previous
// stream was lost.
func (pc *partitionConsumer) gap(m *wire.Gap) {
	pc.co.mu.Lock()
	defer pc.co.mu.Unlock()
	if !m.Deletions {
		pc.received = max(pc.received, m.To)
	}
	g := Gap{Partition: pc.partition, From: m.From, To: m.To, Deletions: m.Deletions}
	if pc.assignment != nil && g.From >= pc.assignment.from {
		g.From = max(g.From, pc.assignment.win.Position())
	}
	if g.From >= g.To {
		pc.wakeWriter() // what was handed out may be acknowledged now
		return
	}
	pc.buf = append(pc.buf, fetched{gap: &g})
	pc.co.offer(pc)
}

// write sends acknowledgements, credit and releases until the session ends.
func (pc *partitionConsumer) write(ctx context.Context, st *conn.Stream) error {
	return writeFrames(ctx, st, pc.kick, func(buf []byte) ([]byte, time.Duration, bool) {
		defer pc.co.startCallbacks()
		return pc.toSend(buf)
	})
}

// writeFrames writes what next returns, and calls it again when kick is signalled or the returned time has passed. It
// closes its side of the stream when next first reports fin, and returns when ctx ends or a write fails.
func writeFrames(ctx context.Context, st *conn.Stream, kick <-chan struct{}, next func(buf []byte) ([]byte, time.Duration, bool)) error {
	timer := time.NewTimer(time.Hour)
	defer timer.Stop()
	var buf []byte
	closed := false
	for {
		out, again, fin := next(buf[:0])
		if len(out) > 0 {
			if err := st.Write(out); err != nil {
				return writeFailure(ctx, err)
			}
		}
		buf = out
		if fin && !closed {
			closed = true
			st.CloseWrite()
		}
		timer.Reset(again)
		select {
		case <-kick:
		case <-timer.C:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// toSend appends the frames that are due. It returns when to call it again, and whether they are the last.
func (pc *partitionConsumer) toSend(out []byte) (_ []byte, again time.Duration, fin bool) {
	pc.co.mu.Lock()
	defer pc.co.mu.Unlock()
	pc.changeTransport()
	out, again, fin = pc.mode.compose(out, time.Now())
	if pc.onBulk {
		again = min(again, bulkRecheck)
	}
	return out, again, fin
}

// credit appends a frame that returns the freed credit, unless there is little of it and the buffer is not empty.
func (pc *partitionConsumer) credit(out []byte) []byte {
	canWait := pc.freed < pc.co.cfg.credit/4 && pc.buffered()
	if pc.freed == 0 || canWait {
		return out
	}
	out = wire.AppendFrame(out, protocol.KindCredit, &wire.Credit{Bytes: uint32(pc.freed)})
	if pc.behind {
		pc.bulk.Transferred(pc.freed)
	}
	pc.freed = 0
	return out
}
