package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/trunkline/trunkline/client/internal/cluster"
	"github.com/trunkline/trunkline/client/internal/conn"
	"github.com/trunkline/trunkline/client/internal/outbox"
	"github.com/trunkline/trunkline/client/internal/overload"
	"github.com/trunkline/trunkline/internal/bufpool"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
	"github.com/trunkline/trunkline/protocol/frame"
	"github.com/trunkline/trunkline/protocol/wire"
)

// inlineSendBytes is the largest lone record that its caller sends itself, holding the partition's lock to encode it.
const inlineSendBytes = 2 << 10

// produceStream is a stream that the leader has accepted.
type produceStream struct {
	ctxErr   func() error // not nil once the session is to end
	cn       *conn.Conn
	st       *conn.Stream
	upload   *conn.Upload
	used     func(bytes int) // tells the cluster what was written
	bulk     *cluster.Bulk
	onBulk   bool // cn is the TCP connection of bulk
	answered bool // a batch was acknowledged; owned by the reader

	// Guarded by partitionProducer.mu.
	idle         bool          // the writer has found nothing to write
	moving       bool          // it seals no batch, and ends once all are answered; set by the writer
	writing      *outbox.Batch // the batch whose frame QUIC may still read
	lastProgress time.Time     // when a write ended or an answer came
	unwatch      func()        // nil while the broker owes nothing
}

// watch monitors the broker's liveness for as long as it owes acknowledgements.
func (s *produceStream) watch(owes bool) {
	switch {
	case owes && s.unwatch == nil:
		s.unwatch = s.cn.Watch()
	case !owes && s.unwatch != nil:
		s.unwatch()
		s.unwatch = nil
	}
}

// available reports whether another goroutine may write in place of the writer. Called with partitionProducer.mu held.
func (s *produceStream) available() bool { return s.idle && !s.moving && s.ctxErr() == nil }

func (pp *partitionProducer) setStream(s *produceStream) {
	pp.mu.Lock()
	pp.stream = s
	pp.mu.Unlock()
}

// clearStream undoes setStream.
func (pp *partitionProducer) clearStream(s *produceStream) {
	pp.mu.Lock()
	defer pp.mu.Unlock()
	pp.stream, pp.used = nil, s.lastProgress
	s.watch(false)
}

// sendInline sends a small record that is alone in the queue, bypassing the writer's goroutine. It returns the stream
// and the bytes written, or nil if it left the record to the writer. Called with mu held.
func (pp *partitionProducer) sendInline() (*produceStream, int) {
	s := pp.stream
	if s == nil || !s.available() {
		return nil, 0
	}
	alone := pp.box.InFlight() == 0 && pp.box.Pending() == 1
	if !alone || pp.box.PendingBytes() > inlineSendBytes || pp.awaitsCallers() > 0 {
		return nil, 0
	}
	base, _ := pp.box.Next()
	encoded, err := pp.encode(pp.box.Take(inlineSendBytes, 1), pp.id, pp.epoch, base)
	if err != nil {
		pp.box.Untake()
		return nil, 0
	}
	s.lastProgress = time.Now()
	pp.box.Push(encoded, s.lastProgress)
	pp.armDeliveryTimer()
	reserved := s.upload.TryReserve(len(encoded), pp.lastClass)
	written := reserved && s.st.TryWrite(encoded)
	if !written {
		if reserved {
			s.upload.Release(len(encoded))
		}
		pp.wakeWriter()
		return nil, 0
	}
	pp.box.Unsent()
	s.watch(true)
	return s, len(encoded)
}

const (
	// openTimeout is how long a leader may take to accept a stream, from when QUIC has sent the opening frames. It is
	// only a backstop: a broker that cannot accept the stream says so sooner, and pings detect one that hangs. A
	// shorter timeout would give a slow broker the same work again.
	openTimeout = 30 * time.Second
	// ackTimeout is how long a leader may leave batches unacknowledged, from when QUIC has sent them all.
	ackTimeout = 30 * time.Second
	// streamErrorTimeout is how long a failed write waits for the broker's error frame.
	streamErrorTimeout = time.Second
	// gatherBytes bounds the small batches that are combined into one write, because QUIC packs small writes badly.
	gatherBytes = 48 << 10
)

var (
	errOpenTimeout = errors.New("the leader did not accept the stream in time")
	errAckTimeout  = errors.New("the leader did not answer a batch in time")
)

// produce opens a stream, resends the batches in flight, and then sends new ones.
func (pp *partitionProducer) produce(ctx context.Context, s *produceStream) (bool, error) {
	cn := s.cn
	defer pp.deliver() // a refusal may have settled records
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	if err := pp.attach(cancel); err != nil {
		return false, err
	}
	defer pp.detach()
	st, err := cn.OpenStream(ctx)
	if err != nil {
		return false, err
	}
	upload := cn.NewUpload(pp.wake)
	defer upload.Close()
	defer pp.abort(cn, st)
	stop := context.AfterFunc(ctx, st.Abort)
	defer stop()
	if err := pp.open(cn, st, upload, cancel); err != nil {
		if cause := context.Cause(ctx); cause != nil {
			return false, cause
		}
		return false, pp.refused(err, refusedStream)
	}
	pp.deliver() // a flush may have waited only for batches that are now withdrawn
	s.ctxErr, s.st, s.upload = ctx.Err, st, upload
	pp.setStream(s)
	defer pp.clearStream(s)
	var wg sync.WaitGroup
	wg.Go(func() { cancel(pp.readAcks(s)) })
	if err := pp.send(ctx, s); err != nil {
		cancel(err)
	}
	st.Abort()
	wg.Wait()
	err = context.Cause(ctx)
	if errors.Is(err, protocol.ErrOverloaded) && pp.rest() {
		return true, errResting
	}
	return s.answered || errors.As(err, new(*isolatedError)), err
}

// errResting ends the session of a stream that the broker has closed for being idle.
var errResting = fmt.Errorf("the stream was idle: %w", cluster.ErrMoved)

// abort ends a stream. Its unanswered batches must not arrive late if their callers abandon them, now or later.
func (pp *partitionProducer) abort(cn *conn.Conn, st *conn.Stream) {
	st.Abort()
	pp.mu.Lock()
	defer pp.mu.Unlock()
	if pp.p.withdraws() && pp.box.InFlight() > 0 {
		cn.StopRetransmitting()
	}
}

// attach lets expire end the new session. It fails if the partition was given up between two sessions.
func (pp *partitionProducer) attach(end context.CancelCauseFunc) error {
	pp.mu.Lock()
	defer pp.mu.Unlock()
	if pp.dead != nil {
		return cluster.Stop(pp.dead)
	}
	pp.renew = end
	return nil
}

func (pp *partitionProducer) detach() {
	pp.mu.Lock()
	pp.renew = nil
	pp.mu.Unlock()
}

// open introduces the producer, and checks the partition's next sequence. The batches in flight are sent together with
// the opening frame, which saves a round trip after a failover. That is safe, because the partition drops duplicates.
func (pp *partitionProducer) open(cn *conn.Conn, st *conn.Stream, upload *conn.Upload, cancel context.CancelCauseFunc) error {
	defer cn.Watch()()
	pp.mu.Lock()
	fences := pp.mustFence
	if fences {
		pp.epoch++
	}
	msg := &wire.ProduceOpen{
		Topic: pp.tp.Topic, Partition: pp.tp.Partition, Producer: pp.id, ProducerEpoch: pp.epoch, Conditional: pp.p.compacted, Import: pp.p.cfg.imports,
	}
	if pp.wasOpened || pp.p.cfg.name == "" { // a named producer must first learn where its predecessor stopped
		msg.MinEpoch = max(pp.ackEpoch, pp.openEpoch, 1)
	}
	if b := pp.box.Oldest(); b != nil && b.Base == 0 && b.Attempts > 0 {
		msg.UnansweredMillis = uint64(time.Since(b.Sealed).Milliseconds()) + 1
	}
	pp.box.Reopen()
	out := wire.AppendFrame(nil, protocol.KindProduceOpen, msg)
	if !fences {
		out = pp.inFlight(out, upload)
	}
	pp.mu.Unlock()
	unsent := st.Write(out)
	timeout := time.AfterFunc(openTimeout, func() { cancel(errOpenTimeout) })
	defer timeout.Stop()
	body, err := st.Expect(protocol.KindProduceOpenOK) // a refusal says more than the failed write does
	if err = cmp.Or(err, unsent); err != nil {
		return err
	}
	var ok wire.ProduceOpenOK
	if err := ok.Decode(body); err != nil {
		return err
	}
	if err := pp.checkLoss(&ok); err != nil {
		return err
	}
	pp.mu.Lock()
	defer pp.mu.Unlock()
	if pp.id != msg.Producer {
		return cluster.Retry(errors.New("the producer's identity was renewed"))
	}
	if err := pp.box.Accepted(ok.NextSequence); err != nil {
		return err
	}
	if fences {
		pp.withdrawFrom(ok.NextSequence)
	}
	pp.openEpoch = max(pp.openEpoch, ok.Epoch)
	pp.lastErr, pp.quotaSize = nil, batchSize{ok.BatchBytes, ok.BatchRecords}
	pp.window = overload.Window{} // the new stream may take another path
	if !pp.wasOpened {
		pp.wasOpened = true
		close(pp.opened)
	}
	return nil
}

// refusal identifies what a broker has refused.
type refusal uint8

const (
	refusedStream refusal = iota // opening a stream, which says nothing about the batches
	refusedRest                  // continuing one: outcomes are unknown, and the oldest batch would fail again
	refusedBatch                 // the oldest batch in flight
)

// refused decides what a broker's refusal means for the partition.
func (pp *partitionProducer) refused(err error, what refusal) error {
	var pe *protocol.Error
	isCode := errors.As(err, &pe)
	switch {
	case errors.Is(err, ErrFenced):
		pp.p.fenced(err)
		pp.mu.Lock()
		pp.box.FailSealed(what == refusedBatch, err)
		pp.mu.Unlock()
		return cluster.Stop(err)
	case isEvicted(err, what) && pp.restart():
		return errRestarted
	case isForgotten(err):
		return pp.resetSequence(false, err)
	case errors.Is(err, protocol.ErrDiskReserve) && pp.p.cfg.deletionsFirst:
		pp.yieldToDeletions(err)
	case isCode && pp.isPermanent(pe.Code, what):
		definite := what == refusedBatch && pe.Code.Outcome() == protocol.NotAppended
		if definite && pp.isolate(err) {
			return cluster.Retry(&isolatedError{err})
		}
		return pp.resetSequence(definite, err)
	}
	return err
}

// fullDiskGrace is how long a leader that is short of disk space has to transfer its leadership before any write fails.
const fullDiskGrace = 2 * time.Second

// yieldToDeletions fails the writes that wait for disk space if a deletion waits with them. A bucket's callers share
// a producer, and the space may only come from that deletion, which the broker accepts in a batch without values.
func (pp *partitionProducer) yieldToDeletions(err error) {
	pp.mu.Lock()
	defer pp.mu.Unlock()
	if b := pp.box.Oldest(); b != nil && pp.box.SeparateDeletions() && time.Since(b.Sealed) >= fullDiskGrace {
		pp.box.CancelValues(err)
	}
}

// isForgotten reports whether an error says that the partition no longer knows the producer's sequence.
func isForgotten(err error) bool {
	return errors.Is(err, outbox.ErrForgotten) || errors.Is(err, protocol.ErrProducerUnknown)
}

// isEvicted reports whether a refusal proves that the partition has appended no batch of the present stream, because it
// does not know the producer any more.
func isEvicted(err error, what refusal) bool {
	return errors.Is(err, outbox.ErrEvicted) || what == refusedBatch && errors.Is(err, protocol.ErrProducerUnknown)
}

// errRestarted ends a session after restart. It matches cluster.ErrMoved so that the next one begins at once.
var errRestarted = fmt.Errorf("%w: %w", outbox.ErrEvicted, cluster.ErrMoved)

// restart lets an anonymous producer that was evicted send its records again under a new identity, and reports whether
// it could. The application of a named one relies on its sequence.
func (pp *partitionProducer) restart() bool {
	pp.mu.Lock()
	defer pp.mu.Unlock()
	if pp.p.cfg.name != "" || !pp.box.Restart() {
		return false
	}
	pp.newIdentity()
	pp.armDeliveryTimer()
	return true
}

// isolatedError ends a session after isolate. That counts as progress, so the next session begins at once.
type isolatedError struct{ error }

func (e *isolatedError) Unwrap() error { return e.error }

// isolate confines the refusal of the oldest batch to the records that caused it, and reports whether it could. The
// callers of a bucket share a producer, and a deletion must get through a partition that is full. The other records are
// sent again under a new identity, because batches with the old sequence numbers may still reach the partition.
func (pp *partitionProducer) isolate(err error) bool {
	pp.mu.Lock()
	defer pp.mu.Unlock()
	if !pp.p.withdraws() || !pp.box.Isolate(err) {
		return false
	}
	pp.newIdentity()
	pp.armDeliveryTimer()
	return true
}

// isPermanent reports whether any broker would refuse the oldest batch in flight, so that the partition can only
// continue without it. Deleted topics and repeated internal errors are left to cluster.Run.
func (pp *partitionProducer) isPermanent(code protocol.Code, what refusal) bool {
	switch {
	case what == refusedStream, code.Retryable(), code == protocol.CodeTopicNotFound, code == protocol.CodeUnauthorized:
		return false
	case what == refusedRest && code == protocol.CodeInternal:
		return false
	}
	pp.mu.Lock()
	defer pp.mu.Unlock()
	return pp.box.InFlight() > 0
}

// resetSequence fails the sealed batches and lets an anonymous producer continue.
func (pp *partitionProducer) resetSequence(definite bool, err error) error {
	pp.mu.Lock()
	defer pp.mu.Unlock()
	return pp.giveUp(definite, err)
}

// readAcks settles batches as the leader answers them.
func (pp *partitionProducer) readAcks(s *produceStream) error {
	var ack wire.ProduceAck
	for {
		kind, body, err := s.st.Next()
		if err != nil {
			return err
		}
		if err := conn.Unexpected(kind, body, protocol.KindProduceAck); err != nil {
			return pp.refused(err, refusedRest)
		}
		if err := ack.Decode(body); err != nil {
			return err
		}
		if err := pp.acknowledge(s, &ack); err != nil {
			return err
		}
		s.answered = true
		pp.deliver()
	}
}

// acknowledge handles one acknowledgement.
func (pp *partitionProducer) acknowledge(s *produceStream, ack *wire.ProduceAck) error {
	pp.mu.Lock()
	if ack.Code != 0 {
		pp.mu.Unlock()
		return pp.refused(&protocol.Error{
			Code: ack.Code, Message: ack.Message, Leader: ack.Leader, Epoch: ack.Epoch,
		}, refusedBatch)
	}
	wasFull := pp.full()
	pp.ackEpoch = ack.Epoch
	result := outbox.Result{Offset: ack.BaseOffset, Epoch: ack.Epoch, Duplicate: ack.Duplicate}
	switch ack.Rejected {
	case 0:
		pp.ackedEnd = ack.BaseOffset + protocol.Offset(ack.Count)
	case protocol.CodeUnavailable:
		result.Outcome, result.Err = NotAppended, errLockDelayed
	default:
		result.Outcome, result.Err = NotAppended, &protocol.Error{Code: ack.Rejected, Message: ack.Message}
	}
	b, err := pp.box.Ack(ack.BaseSequence, ack.Count, result)
	pp.quotaSize = batchSize{ack.BatchBytes, ack.BatchRecords}
	pp.armDeliveryTimer()
	now := time.Now()
	s.lastProgress = now
	if err == nil {
		s.upload.Release(len(b.Frame))
	}
	if err == nil && b.Attempts == 1 {
		pp.window.Observe(b.InFlight, now.Sub(b.Sealed))
		pp.p.sticky.acknowledged(now.Sub(b.Sealed))
	}
	s.watch(pp.box.InFlight() > 0)
	if err == nil && pp.p.cfg.callerLinger > 0 {
		pp.expected, pp.expectedUntil = pp.box.Pending()+len(b.Items), now.Add(pp.p.cfg.callerLinger)
	}
	written := b != s.writing // QUIC may still read a frame that has been acknowledged
	wake := pp.writerHasWork(s, wasFull)
	pp.mu.Unlock()
	if err != nil {
		return err
	}
	if wake {
		pp.wakeWriter()
	}
	s.bulk.Published(&pp.p.traffic, len(b.Frame))
	pp.p.c.hooks.batch(BatchEvent{
		Topic: pp.p.topic, Partition: pp.partition, Records: len(b.Items), Bytes: len(b.Frame), Unpacked: uncompressedSize(b.Frame),
		Attempts: b.Attempts, Duplicate: ack.Duplicate, Latency: now.Sub(b.Sealed),
	})
	if written {
		bufpool.Put(b.Frame)
	}
	return nil
}

// writerHasWork reports whether an acknowledgement must wake the writer. Called with mu held.
func (pp *partitionProducer) writerHasWork(s *produceStream, wasFull bool) bool {
	maySeal := pp.box.Pending() > 0 && (wasFull || pp.box.InFlight() == 0)
	changesTransport := s.moving || pp.wantsBulk(s) != s.onBulk
	return maySeal || changesTransport || pp.box.PeekUnsent() != nil
}

// send writes batches until the session ends.
func (pp *partitionProducer) send(ctx context.Context, s *produceStream) error {
	timer := time.NewTimer(time.Hour)
	defer timer.Stop()
	var buf []byte
	for ctx.Err() == nil { // a batch that is gathered counts as sent
		out, again := pp.gather(s, &buf)
		if len(out) > 0 {
			if err := s.st.Write(out); err != nil {
				return writeFailure(ctx, err)
			}
			s.used(len(out))
			continue
		}
		if s.moving && pp.drained() {
			return cluster.ErrMoved
		}
		if again <= 0 {
			return errAckTimeout
		}
		if s.onBulk {
			again = min(again, bulkRecheck)
		}
		timer.Reset(again)
		select {
		case <-pp.wake:
		case <-timer.C:
		case <-ctx.Done():
		}
	}
	return context.Cause(ctx)
}

// writeFailure returns the cause of a failed write. A broker sends an error before it stops reading, but the reader,
// which ends ctx with that error, may not have reached it yet. If the error were missed, a batch that is refused
// permanently would be resent for ever.
func writeFailure(ctx context.Context, err error) error {
	select {
	case <-ctx.Done():
		return context.Cause(ctx)
	case <-time.After(streamErrorTimeout):
		return err
	}
}

// inFlight appends as many of the oldest batches in flight as fit in one write. Called with mu held.
func (pp *partitionProducer) inFlight(out []byte, upload *conn.Upload) []byte {
	for b := pp.box.PeekUnsent(); b != nil && len(out)+len(b.Frame) <= gatherBytes; b = pp.box.PeekUnsent() {
		if !upload.TryReserve(len(b.Frame), pp.lastClass) {
			break
		}
		out = append(out, b.Frame...)
		pp.box.Unsent()
	}
	return out
}

// gather returns the next bytes to write. If there are none, again is the time until the next call, at most ackTimeout.
// It is zero or negative if an acknowledgement is overdue.
func (pp *partitionProducer) gather(s *produceStream, buf *[]byte) (out []byte, again time.Duration) {
	pp.mu.Lock()
	defer pp.mu.Unlock()
	if !s.idle {
		s.lastProgress = time.Now()
	}
	s.idle, s.writing = false, nil
	s.moving = pp.draining || pp.wantsBulk(s) != s.onBulk
	out, again = pp.due(s, buf)
	s.idle = len(out) == 0
	s.watch(pp.box.InFlight() > 0)
	if pp.box.InFlight() == 0 || s.idle && s.upload.Waiting() {
		return out, min(again, ackTimeout)
	}
	return out, min(again, time.Until(s.lastProgress.Add(ackTimeout)))
}

// due returns one large batch as it is, or several small ones copied to buf. It also returns how long the remaining
// records linger. Called with mu held.
func (pp *partitionProducer) due(s *produceStream, buf *[]byte) ([]byte, time.Duration) {
	out := (*buf)[:0]
	for pp.stream == s { // otherwise the identity has changed, and its batches belong on the next stream
		if b := pp.box.PeekUnsent(); b != nil {
			overflows := len(out) > 0 && len(out)+len(b.Frame) > gatherBytes
			if overflows || !s.upload.Reserve(len(b.Frame), pp.lastClass) {
				return out, time.Hour
			}
			pp.box.Unsent()
			if len(b.Frame) >= gatherBytes/2 && len(out) == 0 {
				s.writing = b
				return b.Frame, time.Hour
			}
			out = append(out, b.Frame...)
			*buf = out
			continue
		}
		if pp.dead != nil || s.moving || pp.full() {
			return out, time.Hour
		}
		if wait := pp.lingers(); wait > 0 {
			return out, wait
		}
		pp.seal()
	}
	return out, time.Hour
}

// full reports whether no more batches may be in flight. Called with mu held.
func (pp *partitionProducer) full() bool {
	if pp.box.AtBarrier() || pp.pipeIsFull() {
		return true
	}
	n := pp.box.InFlight()
	if n < pp.p.cfg.maxInFlight {
		return false
	}
	// A batch that cannot grow gains nothing by waiting, so the higher limit applies to it.
	canGrow := !pp.box.NextIsAlone() && pp.box.PendingBytes() < pp.p.cfg.batchBytes
	return canGrow || n >= pp.p.cfg.maxAlone
}

// lingers returns how much longer the pending items wait for more. Called with mu held.
func (pp *partitionProducer) lingers() time.Duration {
	first, ok := pp.box.FirstPending()
	switch {
	case !ok:
		return time.Hour
	case pp.box.PendingBytes() >= pp.p.cfg.batchBytes:
		return 0
	case first < pp.urgent:
		return pp.awaitsCallers()
	case pp.box.InFlight() == 0: // the stream is idle, and later records can share the next batch
		return 0
	}
	return time.Until(pp.oldest.Add(pp.p.cfg.linger))
}

// awaitsCallers returns how long the next batch waits for the callers that the last answer has released. Those that
// write in a loop are back within microseconds. Without the wait, they would take turns with the others in two batches
// of half the size, and each write would last two rounds of Raft. Called with mu held.
func (pp *partitionProducer) awaitsCallers() time.Duration {
	if pp.box.Pending() >= pp.expected || pp.box.NextIsAlone() {
		return 0
	}
	return max(0, time.Until(pp.expectedUntil))
}

// seal makes a batch of the oldest pending items. It is called with mu held and releases it while it
// encodes, since compression takes its time.
func (pp *partitionProducer) seal() {
	items := pp.box.Take(pp.quotaSize.within(pp.p.cfg.batchBytes, protocol.MaxBatchRecords))
	if len(items) == 0 {
		return
	}
	id, epoch := pp.id, pp.epoch
	pp.expected = 0
	base, _ := pp.box.Next()
	pp.oldest = time.Now() // the remaining items are older, but their linger starts again
	pp.mu.Unlock()
	encoded, err := pp.encode(items, id, epoch, base)
	pp.mu.Lock()
	switch {
	case pp.dead != nil:
		pp.box.Drop(pp.dead)
	case err != nil:
		pp.box.Drop(err)
	case pp.id != id, pp.mustFence:
		pp.box.Untake()
	default:
		pp.box.Push(encoded, time.Now())
		if pp.box.InFlight() == 1 {
			pp.armDeliveryTimer()
		}
	}
}

// encode builds the produce frame.
func (pp *partitionProducer) encode(
	items []*outbox.Item, id protocol.ProducerID, epoch protocol.ProducerEpoch, base protocol.Sequence,
) ([]byte, error) {
	size := batch.HeaderSize
	for _, it := range items {
		size += it.Size
	}
	kind := pp.compressor.choose(size)
	pp.build.Pack(kind)
	pp.build.Begin(frame.Begin(bufpool.Get(frame.HeaderSize + size)[:0], protocol.KindProduce))
	for _, it := range items {
		if err := pp.build.Add(it.Record); err != nil {
			return nil, fmt.Errorf("encode: %w", err)
		}
	}
	dst, err := pp.build.End(id, epoch, base)
	if err != nil {
		return nil, fmt.Errorf("encode: %w", err)
	}
	pp.compressor.observe(kind, size, len(dst)-frame.HeaderSize)
	return shrinkFrame(frame.End(dst, 0)), nil
}
