package client

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"time"

	"github.com/trunkline/trunkline/client/internal/cluster"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
	"github.com/trunkline/trunkline/protocol/wire"
)

// consumeMode is the part of a partitionConsumer that differs between readers (readerPartition) and subscriptions
// (subscriptionPartition). All methods except handle are called with consumer.mu held.
type consumeMode interface {
	// request completes the opening frame.
	request(*wire.ConsumeOpen)
	// recovered precedes attach if the partition has a gap that the previous stream did not know.
	recovered(*wire.ConsumeOpenOK) error
	// attach begins a stream that the broker has accepted, and detach ends it.
	attach(*wire.ConsumeOpenOK) error
	detach()
	// refused decides what the end of a stream means. If opening is set, the stream was never accepted.
	refused(err error, opening bool) error
	// open reports whether records may be handed out.
	open() bool
	// delivered buffers the batches of one frame.
	delivered(wire.DeliverHeader, []fetched) error
	// misses reports whether a gap is a loss for the application.
	misses(Gap) bool
	// handle acts on the frames that are specific to the mode.
	handle(protocol.Kind, []byte) error
	// prepareMove reports whether delivery is to pause for a change of transport, and whether the stream may end now.
	prepareMove() (pause, settled bool)
	// compose appends the frames that are due. It returns when to call it again, and whether they are the last.
	compose(out []byte, now time.Time) (_ []byte, again time.Duration, fin bool)
}

// fetched is a batch, a gap, or the end of the latest values, that waits to be handed out.
type fetched struct {
	header   batch.Header
	bytes    []byte // nil unless it is a batch
	gap      *Gap
	caughtUp bool
	fault    error // why the batch cannot be unpacked
	frame    *reusableFrame
}

// empty reports whether it is a batch that only covers offsets. Such a batch has no epoch and no append time.
func (f *fetched) empty() bool { return f.header.Sparse && len(f.bytes) == batch.HeaderSize }

// noEnd is the end offset of a partition that is read indefinitely.
const noEnd = protocol.Offset(math.MaxUint64)

// partitionConsumer fetches and buffers one partition. The fields below mode are guarded by consumer.mu.
//
// Invariants:
//
//  1. Records are handed out in offset order, from pos on. A new stream may repeat earlier ones, which are skipped.
//  2. Each batch must cover received. Otherwise the stream is replaced, so no record is missed without a gap.
//  3. Each byte that the broker delivers is in buf or it, or is counted in freed until it is returned as credit. The
//     credit therefore bounds the memory, whether or not the application receives.
//  4. Batches stay encoded until their turn. Decoding releases the lock, and its result counts only if gen is the same.
type partitionConsumer struct {
	co        *consumer
	partition protocol.Partition
	tp        protocol.TopicPartition
	start     Start
	kick      chan struct{} // wakes the writer
	opened    chan struct{} // closed when the position is fixed
	mode      consumeMode

	running    bool  // there is a goroutine that keeps a stream open
	wanted     bool  // ensureStream was called since the last opening frame
	lastErr    error // why there is no stream, for error messages
	wasOpened  bool
	handedOut  bool          // the application has received a record
	gaps       protocol.Gaps // of recoveries, as of the latest stream
	streaming  bool          // a stream is open
	live       bool          // the broker sends records on it for the application
	gen        uint64        // incremented whenever the buffer is discarded
	assignment *assignment   // tracks what must be acknowledged; nil for a reader, or if unassigned

	// These describe the latest stream, from the moment at which its opening frame was built.
	endStream  context.CancelCauseFunc
	anyReplica bool // its broker need not lead, and so may be behind
	stale      bool // its replica is known to be behind
	selects    bool // it was opened with a key selection
	outdated   bool // it is being replaced (see reopen), so nothing that it brings counts

	// These choose the transport; see consumer_bulk.go.
	bulk   *cluster.Bulk // of the latest stream
	behind bool          // the latest batch was backlog
	onBulk bool          // the stream is on the TCP connection of bulk
	moving bool          // nothing is delivered, because the stream is about to end

	pos      protocol.Offset // the next offset to hand out
	received protocol.Offset // the next offset that the broker will deliver
	end      protocol.Offset // nothing from there on is handed out
	complete bool            // nothing more will be fetched, up to end
	buf      []fetched
	it       *batch.Iterator // of the batch being handed out
	itBytes  int
	itFrame  *reusableFrame // nil once a message of that batch is handed out
	loan     *loan          // takes the messages during a call of HandleBatch
	decoding bool
	queued   bool // in consumer.ready
	freed    int  // credit to give back
}

// ensureStream starts the goroutine that keeps a stream open, unless it is running. Called with mu held.
func (pc *partitionConsumer) ensureStream() {
	pc.wanted = true
	if !pc.running && !pc.co.closing {
		pc.running = true
		pc.co.wg.Go(func() {
			for pc.run(pc.co.ctx) {
			}
		})
	}
}

// markPositioned notes that the partition has a position. Called with mu held.
func (pc *partitionConsumer) markPositioned() {
	select {
	case <-pc.opened:
	default:
		close(pc.opened)
	}
}

// stopUnlessWanted stops consuming a partition that belongs to another consumer. It keeps running, and returns true, if
// the partition has been assigned to this consumer again in the meantime.
func (pc *partitionConsumer) stopUnlessWanted() bool {
	defer pc.co.startCallbacks()
	pc.co.mu.Lock()
	defer pc.co.mu.Unlock()
	pc.running, pc.lastErr = pc.wanted && !pc.co.closing, nil
	return pc.running
}

// run keeps a stream open until the consumer is closed or fails, or the partition leaves its share. It reports whether
// it must be called again.
func (pc *partitionConsumer) run(ctx context.Context) (again bool) {
	setWhy := func(err error) {
		pc.co.mu.Lock()
		pc.lastErr = err
		pc.co.mu.Unlock()
	}
	err := pc.co.c.cluster.Run(ctx, cluster.Follow{
		Partition: pc.tp,
		Replica:   pc.co.cfg.replica,
		Nearest:   pc.co.cfg.nearest,
		Unlisted:  pc.co.cfg.view != 0,
		Stay:      true,
		May:       &wire.ExplainAccess{Role: protocol.RoleConsume, Topic: pc.co.topic, Subscription: pc.co.name},
		OnWait:    setWhy,
		OnRetry: func(attempt int, err error) {
			setWhy(err)
			pc.co.c.retried(RetryEvent{
				What: "consume", Topic: pc.co.topic, Partition: pc.partition, Attempt: attempt, Err: err,
			})
		},
	}, pc.session)
	switch {
	case errors.Is(err, errNotAssigned):
		return pc.stopUnlessWanted()
	case errors.Is(err, io.EOF) || errors.Is(err, errLeft) || ctx.Err() != nil:
	default:
		pc.co.fail(fmt.Errorf("partition %d: %w", pc.partition, pc.co.c.closedOr(err)))
	}
	return false
}

func (pc *partitionConsumer) wakeWriter() { wait.Signal(pc.kick) }

// hasRecords reports whether pop may return something.
func (pc *partitionConsumer) hasRecords() bool {
	if pc.decoding || pc.moving || !pc.buffered() {
		return false
	}
	return pc.mode.open() && !pc.full()
}

// buffered reports whether anything that was fetched has not been handed out yet.
func (pc *partitionConsumer) buffered() bool { return pc.it != nil || len(pc.buf) > 0 }

// full reports whether the application must acknowledge something before it is handed more.
func (pc *partitionConsumer) full() bool {
	return pc.assignment != nil && pc.assignment.win.Unacked() >= pc.co.cfg.maxUnacked
}

type popResult uint8

const (
	gotNothing popResult = iota // nothing is available until the next offer
	gotMessage
	gotBatch    // a whole batch; move on to the next partition
	gotBatchEnd // a batch is used up, there may be more
	gotEncoded  // the next batch must be unpacked
)

// pop returns the next message. Called with mu held.
func (pc *partitionConsumer) pop() (*Message, popResult) {
	if !pc.hasRecords() {
		return nil, gotNothing
	}
	if pc.it == nil && pc.buf[0].fault != nil {
		next := pc.buf[0]
		pc.buf[0] = fetched{}
		pc.buf = pc.buf[1:]
		return pc.passUnreadable(&next.header, len(next.bytes), next.fault)
	}
	if pc.it == nil {
		return nil, pc.nextBatch()
	}
	for {
		r, ok := pc.it.Next()
		h := pc.it.Header()
		if err := pc.it.Err(); err != nil {
			pc.it = nil
			return pc.passUnreadable(&h, pc.itBytes, err)
		}
		if !ok {
			pc.it = nil
			pc.finishBatch(&h, pc.itBytes)
			return nil, gotBatchEnd
		}
		o := pc.it.Offset()
		if o < pc.pos || o >= pc.end {
			continue
		}
		pc.pos, pc.handedOut = o+1, true
		if pc.assignment != nil {
			pc.assignment.win.Deliver(o)
		}
		return pc.message(&h, o, &r), gotMessage
	}
}

// finishBatch frees the credit of a batch, and moves past the offsets after its last record. They count as acknowledged
// as soon as the records before them are.
func (pc *partitionConsumer) finishBatch(h *batch.Header, size int) {
	pc.itFrame = nil
	pc.freed += size
	pc.returnCredit()
	if next := min(h.Next(), pc.end); next > pc.pos {
		pc.pos = next
		if a := pc.assignment; a != nil {
			a.win.Pass(next)
			a.sp.acked(a.win.Unacked() == 0)
		}
	}
}

// nextBatch handles the head of the buffer if it has no records. Otherwise it asks the caller to decode it.
func (pc *partitionConsumer) nextBatch() popResult {
	next := &pc.buf[0]
	if next.gap != nil {
		return pc.passGap(*next.gap)
	}
	switch {
	case next.caughtUp:
		pc.mode.(*readerPartition).catchingUp = false // until now, a new stream would continue with the latest values
	case next.empty():
		pc.finishBatch(&next.header, len(next.bytes))
	default:
		return gotEncoded
	}
	pc.buf[0] = fetched{}
	pc.buf = pc.buf[1:]
	return gotBatchEnd
}

// decodeNext decodes the next batch, releasing mu meanwhile. The partition is not in the ready queue.
func (pc *partitionConsumer) decodeNext() {
	next, gen := pc.buf[0], pc.gen
	pc.decoding = true
	pc.co.mu.Unlock()
	it, err := batch.Records(next.bytes, batch.ReadOptions{Checked: true})
	pc.co.mu.Lock()
	pc.decoding, pc.queued = false, false
	if pc.gen != gen {
		pc.co.offer(pc)
		return
	}
	if err != nil {
		pc.buf[0].fault = err
		pc.co.offer(pc)
		return
	}
	pc.buf[0] = fetched{}
	pc.buf = pc.buf[1:]
	pc.it, pc.itBytes, pc.itFrame = it, len(next.bytes), next.frame
	pc.co.offer(pc)
}

// returnCredit wakes the writer if a quarter of the credit is free, or the buffer is empty.
func (pc *partitionConsumer) returnCredit() {
	if pc.freed >= pc.co.cfg.credit/4 || (len(pc.buf) == 0 && pc.freed > 0) {
		pc.wakeWriter()
	}
}

// message builds a Message. Unless it is lent, it is allocated separately, so that one which the application keeps does
// not keep other messages and their batches alive.
func (pc *partitionConsumer) message(h *batch.Header, o protocol.Offset, r *batch.Record) *Message {
	m := messageOf(pc.co.topic, pc.tp, h, o, r)
	m.assignment, pc.itFrame = pc.assignment, nil
	if l := pc.loan; l != nil {
		l.messages = append(l.messages, m)
		return &l.messages[len(l.messages)-1]
	}
	return new(m)
}

func messageOf(topic string, tp protocol.TopicPartition, h *batch.Header, o protocol.Offset, r *batch.Record) Message {
	sequence := h.BaseSequence + protocol.Sequence(o-h.BaseOffset)
	if h.Sparse && h.Producer == 0 { // the key index does not keep producers
		sequence = 0
	}
	return Message{
		Record: decodeRecord(r),
		Topic:  topic, Partition: tp.Partition, Offset: o,
		Epoch: h.Epoch, AppendTime: time.UnixMilli(h.AppendTime),
		ProducerID: h.Producer, ProducerEpoch: h.ProducerEpoch,
		Sequence: sequence, topicID: tp.Topic,
	}
}

// drop forgets what was fetched and frees its credit. Called with mu held.
func (pc *partitionConsumer) drop() {
	pc.gen++
	for i := range pc.buf {
		pc.freed += len(pc.buf[i].bytes)
	}
	if pc.it != nil {
		pc.freed += pc.itBytes
	}
	pc.buf, pc.it, pc.itFrame = nil, nil, nil
}
