package client

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trunkline/trunkline/client/internal/cluster"
	"github.com/trunkline/trunkline/client/internal/outbox"
	"github.com/trunkline/trunkline/client/internal/overload"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/attr"
	"github.com/trunkline/trunkline/protocol/batch"
	"github.com/trunkline/trunkline/protocol/wire"
)

// partitionProducer publishes to one partition. It has a queue and a goroutine that keeps a stream open to the leader.
//
// A record passes four steps. Its caller reserves buffer space and adds it to box. The writer (send) seals pending
// records into a batch and writes it. The reader (readAcks) settles the batch. Then deliver reports the results.
//
// Invariants:
//
//  1. A sealed batch keeps its sequence numbers, and each new stream resends it. The partition drops duplicates, which
//     is why a retry is safe.
//  2. The batches in flight all belong to id. Failing one leaves a gap in the sequence, so giveUp then changes the
//     identity, fences the old batches, or stops the partition.
//  3. Until dead is set, bytes and buffered count all reserved and unsettled records, and so does the producer's buffer.
//  4. Once dead is set, no record is accepted any more.
//  5. The results of Send are reported in order, by one goroutine at a time, and without mu, because a callback may
//     call Send.
type partitionProducer struct {
	p         *Producer
	partition protocol.Partition
	tp        protocol.TopicPartition
	wake      chan struct{} // wakes the writer
	opened    chan struct{} // closed when the first stream was accepted
	ended     chan struct{} // closed when run has returned
	running   atomic.Bool   // run was started

	mu           sync.Mutex // guards the following
	box          *outbox.Queue
	slabs        slabAllocator
	id           protocol.ProducerID
	epoch        protocol.ProducerEpoch
	ackEpoch     protocol.Epoch  // of the leader that sent the last acknowledgement
	openEpoch    protocol.Epoch  // the highest in which a stream was accepted
	ackedEnd     protocol.Offset // after the last acknowledged record
	wasOpened    bool
	dead         error     // why no record is accepted any more; nil until then
	lastErr      error     // why there is no stream at the moment
	failingSince time.Time // when lastErr was first set
	used         time.Time // last traffic on the last accepted stream; cleared by delayReopen
	resting      bool      // the broker has closed the last stream for being idle; cleared by delayReopen
	oldest       time.Time // when the oldest pending item came
	urgent       uint64    // items below this index do not linger
	// The number of pending items once the callers of the last batch are back; see awaitsCallers.
	expected      int
	expectedUntil time.Time // when to stop waiting for them
	quotaSize     batchSize // the leader's limit for batches
	bytes         int       // of its records in the buffer
	waiters       []*waiter // callers that wait for space: starved ones, then by class, then by arrival
	watches       map[<-chan struct{}]*contextWatch
	results       []*outbox.Item // settled, but not yet reported
	spareResults  []*outbox.Item // empty; swapped with results
	completing    bool           // a goroutine is reporting results
	flushes       []flushWaiter
	deliveryTimer *time.Timer             // for the delivery timeout; nil if there is none
	stream        *produceStream          // the accepted stream; nil once the identity has changed
	renew         context.CancelCauseFunc // ends the session, if there is one
	draining      bool                    // the session is to end once its batches are answered
	mustFence     bool                    // nothing is sent until a stream has opened in a higher epoch
	abandoned     []transactionKey        // keys of the records that wait for the fence

	// Overload control, also guarded by mu.
	window       overload.Window
	buffered     [attr.LeastPriority + 1]int // memory of its records in the buffer, by class
	lastClass    uint8                       // of the record that was queued last
	recheckArmed bool

	build      *batch.Builder // owned, like compressor, by the writer; guarded by mu while it is idle
	compressor compressor
}

// maxIdleResults bounds the capacity kept for results. It suffices for a full batch of small records.
const maxIdleResults = 4096

// batchSize is the size of batch that suits the client's quota. Zero means no limit.
type batchSize struct{ bytes, records uint32 }

// within returns the bounds of a batch, given those of the producer.
func (s batchSize) within(bytes, records int) (int, int) {
	lower := func(own int, asked uint32) int {
		if asked == 0 {
			return own
		}
		return int(min(uint32(own), asked))
	}
	return lower(bytes, s.bytes), lower(records, s.records)
}

// contextWatch cancels the items that share one caller's context. Guarded by partitionProducer.mu.
type contextWatch struct {
	items int
	stop  func() bool
}

// flushWaiter waits until all items below index are settled.
type flushWaiter struct {
	index uint64
	done  chan struct{}
}

func newPartitionProducer(p *Producer, partition protocol.Partition) *partitionProducer {
	pp := &partitionProducer{
		p: p, partition: partition,
		tp:   protocol.TopicPartition{Topic: p.topicID, Partition: partition},
		wake: make(chan struct{}, 1), opened: make(chan struct{}), ended: make(chan struct{}),
		id: p.id, epoch: p.epoch,
		watches: make(map[<-chan struct{}]*contextWatch),
		build:   batch.NewBuilder(batch.None), compressor: compressor{kind: p.cfg.compression},
	}
	pp.box = outbox.New(p.cfg.name == "", pp.settled)
	if p.cfg.deliveryTimeout > 0 {
		pp.deliveryTimer = time.AfterFunc(time.Hour, pp.expire)
		pp.deliveryTimer.Stop()
	}
	return pp
}

// run keeps a stream open until the producer is closed or cannot go on.
func (pp *partitionProducer) run(ctx context.Context) {
	defer close(pp.ended)
	err := pp.p.c.cluster.Run(ctx, cluster.Follow{
		Partition:   pp.tp,
		May:         &wire.ExplainAccess{Role: protocol.RolePublish, Topic: pp.p.topic},
		Hold:        pp.delayReopen,
		SetDraining: pp.setDraining,
		OnWait:      pp.setLastErr,
		OnRetry: func(attempt int, err error) {
			pp.setLastErr(err)
			pp.p.c.retried(RetryEvent{
				What: "produce", Topic: pp.p.topic, Partition: pp.partition, Attempt: attempt, Err: err,
			})
		},
	}, pp.session)
	pp.kill(pp.p.failure(pp, err))
}

// setDraining lets a stream wait for its answers before it leaves a relay. A batch that was sent twice may have been
// appended the first time, so its refusal would have the outcome Unknown.
func (pp *partitionProducer) setDraining(on bool) {
	pp.mu.Lock()
	pp.draining = on
	pp.mu.Unlock()
	pp.wakeWriter()
}

// An idle partition goes without a stream for at least minReopenDelay. After maxReopenDelay it gets one only for its next
// record, because it may sleep, and a stream would wake it.
const (
	minReopenDelay = 2 * time.Second
	maxReopenDelay = time.Minute
)

// delayReopen waits, after a stream has ended, for the next record or for about as long as the partition has been idle.
// A broker's death ends the streams of a whole fleet at once, and producers with records go first. The others reconnect
// later, to learn whether their partitions move.
func (pp *partitionProducer) delayReopen(ctx context.Context) {
	pp.mu.Lock()
	idle := max(time.Since(pp.used), minReopenDelay)
	attemptFailed := pp.used.IsZero()
	hurry, resting := attemptFailed || pp.needsStream(), pp.resting
	pp.used, pp.resting = time.Time{}, false
	if !hurry {
		pp.lastErr = nil
	}
	pp.mu.Unlock()
	if hurry {
		return
	}
	if resting || idle >= maxReopenDelay {
		pp.awaitRecord(ctx)
		return
	}
	select {
	case <-pp.wake:
	case <-time.After(idle/2 + rand.N(idle/2+1)):
	case <-ctx.Done():
	}
}

// needsStream reports whether a caller waits for the partition. Called with mu held.
func (pp *partitionProducer) needsStream() bool {
	return pp.box.Pending() > 0 || pp.box.InFlight() > 0 || pp.mustFence
}

// rest reports whether the partition can do without a stream until its next record, and arranges that.
func (pp *partitionProducer) rest() bool {
	pp.mu.Lock()
	defer pp.mu.Unlock()
	pp.resting = !pp.needsStream()
	return pp.resting
}

// awaitRecord waits until the partition needs a stream, or until ctx ends. Flush and PublishAll wake all partitions.
func (pp *partitionProducer) awaitRecord(ctx context.Context) {
	for needed := false; !needed; {
		select {
		case <-pp.wake:
		case <-ctx.Done():
			return
		}
		pp.mu.Lock()
		needed = pp.needsStream()
		pp.mu.Unlock()
	}
}

func (pp *partitionProducer) isOpened() bool {
	pp.mu.Lock()
	defer pp.mu.Unlock()
	return pp.wasOpened
}

func (pp *partitionProducer) setLastErr(err error) {
	pp.mu.Lock()
	defer pp.mu.Unlock()
	if pp.lastErr == nil {
		pp.failingSince = time.Now()
	}
	pp.lastErr = err
}

// kill fails all current and future records of the partition.
func (pp *partitionProducer) kill(err error) {
	pp.mu.Lock()
	if pp.dead == nil {
		pp.dead = err
	}
	cause := pp.dead
	if errors.Is(cause, ErrClosed) {
		cause = pp.withCause(cause)
	}
	pp.box.FailAll(false, cause)
	pp.endWithdrawal()
	pp.failWaiters()
	if pp.deliveryTimer != nil {
		pp.deliveryTimer.Stop()
	}
	pp.mu.Unlock()
	pp.deliver()
}

// fail returns a *PublishError for this partition.
func (pp *partitionProducer) fail(o Outcome, err error) error {
	return &PublishError{Outcome: o, Topic: pp.p.topic, Partition: pp.partition, Err: err}
}

// withCause adds to an error the reason why the partition makes no progress, if there is one. Called with mu held.
func (pp *partitionProducer) withCause(cause error) error {
	if pp.lastErr == nil {
		return cause
	}
	return fmt.Errorf("%w (%w)", cause, pp.lastErr)
}

// add queues a record whose space is reserved.
func (pp *partitionProducer) add(ctx context.Context, it *outbox.Item) error {
	pp.mu.Lock()
	if pp.dead != nil {
		defer pp.mu.Unlock()
		return pp.fail(NotAppended, pp.dead)
	}
	if pp.box.Pending() == 0 {
		pp.oldest = time.Now()
	}
	if pp.deliveryTimer != nil {
		it.Added = time.Now()
	}
	c := it.Tag.(*pendingRecord)
	if c.ready == nil && pp.box.Waiting() >= slabRecords {
		c = pp.slabs.move(c)
		it = &c.item
	}
	index := pp.box.Add(it)
	if pp.box.Waiting() == 1 {
		pp.armDeliveryTimer()
	}
	if pp.endsLinger(c) {
		pp.urgent = max(pp.urgent, index+1)
	}
	pp.lastClass = c.class
	if it.Cancel != nil {
		pp.watch(ctx, it.Cancel)
	}
	if index < pp.urgent {
		if s, bytes := pp.sendInline(); s != nil {
			pp.mu.Unlock()
			s.used(bytes)
			return nil
		}
	}
	// The first record starts the writer's linger, and later ones wake it only if the batch is due. A writer that may
	// not send is woken by the next acknowledgement instead.
	batchDue := index < pp.urgent || pp.box.PendingBytes() >= pp.p.cfg.batchBytes
	wake := !pp.full() && (pp.box.Pending() == 1 || batchDue)
	pp.mu.Unlock()
	if wake {
		pp.wakeWriter()
	}
	return nil
}

// endsLinger reports whether a new record is sent without waiting for others. Called with mu held.
func (pp *partitionProducer) endsLinger(rec *pendingRecord) bool {
	callerWaits := rec.ready != nil
	moreUrgent := rec.class < pp.lastClass && pp.p.cfg.linger > defaultLinger
	return callerWaits || moreUrgent || pp.p.cfg.linger <= 0
}

func (pp *partitionProducer) wakeWriter() { wait.Signal(pp.wake) }

// watch cancels items when their caller's context ends. Items with the same context share one watch, which keeps the
// cost per record low. Called with mu held.
func (pp *partitionProducer) watch(ctx context.Context, ch <-chan struct{}) {
	if w, ok := pp.watches[ch]; ok {
		w.items++
		return
	}
	pp.watches[ch] = &contextWatch{items: 1, stop: context.AfterFunc(ctx, func() {
		pp.mu.Lock()
		pp.box.CancelAll(ch, pp.withCause(contextErr(ctx)))
		pp.mu.Unlock()
		pp.deliver()
	})}
}

// cancel ends one item for Publish, whose context has ended.
func (pp *partitionProducer) cancel(it *outbox.Item, cause error) {
	pp.mu.Lock()
	pp.box.Cancel(it, pp.withCause(cause))
	pp.mu.Unlock()
	pp.deliver()
}

// settled is called by the queue, with mu held, for every item that has its result.
func (pp *partitionProducer) settled(it *outbox.Item) {
	c := it.Tag.(*pendingRecord)
	if pp.dead == nil {
		pp.release(c.claim())
		if it.Result.Err != nil && it.Result.Outcome == Unknown && pp.p.withdraws() {
			pp.abandon(it)
		}
	}
	if w, ok := pp.watches[it.Cancel]; ok && it.Cancel != nil {
		w.items--
		if w.items == 0 {
			w.stop()
			delete(pp.watches, it.Cancel)
		}
	}
	if pp.box.Waiting() == 0 {
		pp.slabs.reset()
	}
	if c.ready != nil {
		close(c.ready)
	}
	if c.ready == nil || pp.p.c.hooks.record != nil {
		pp.results = append(pp.results, it)
	}
}

// deliver reports the results in order, and then wakes the flushes that are complete. If another goroutine is already
// doing so, deliver returns at once and leaves the new results to it.
func (pp *partitionProducer) deliver() {
	pp.p.buffer.grantToWaiters()
	pp.mu.Lock()
	defer pp.mu.Unlock()
	if pp.completing {
		return
	}
	pp.completing = true
	for len(pp.results) > 0 {
		results := pp.results
		pp.results, pp.spareResults = pp.spareResults, nil
		pp.mu.Unlock()
		for _, it := range results {
			pp.complete(it)
		}
		clear(results)
		pp.mu.Lock()
		if cap(results) <= maxIdleResults {
			pp.spareResults = results[:0]
		}
	}
	pp.completing = false
	low := pp.box.Low()
	waiting := pp.flushes[:0]
	for _, f := range pp.flushes {
		if f.index <= low {
			close(f.done)
		} else {
			waiting = append(waiting, f)
		}
	}
	pp.flushes = waiting
}

// complete gives one result to its caller.
func (pp *partitionProducer) complete(it *outbox.Item) {
	c := it.Tag.(*pendingRecord)
	receipt, err := pp.receipt(it)
	pp.p.c.hooks.recordDone(pp.p.topic, c.record, receipt, err)
	if c.ready == nil && err != nil {
		pp.p.c.hooks.failed(pp.p.topic, err)
	}
	if c.hookDone != nil {
		c.hookDone(receipt, err)
	}
	switch {
	case c.done != nil:
		c.done(receipt, err)
	case c.ready == nil && err != nil:
		pp.p.failed(pp.partition, err)
	}
	if c.ready == nil && err == nil {
		c.recycle()
	} else if c.slab != nil { // other records may keep the slab alive
		c.record, c.done, c.hookDone = nil, nil, nil
	}
}

// receipt turns an item's result into what the caller gets.
func (pp *partitionProducer) receipt(it *outbox.Item) (Receipt, error) {
	if r := it.Result; r.Err != nil {
		return Receipt{}, pp.fail(r.Outcome, r.Err)
	}
	return Receipt{
		Partition: pp.partition, Offset: it.Result.Offset, Epoch: it.Result.Epoch,
		Duplicate: it.Result.Duplicate, TopicID: pp.tp.Topic,
	}, nil
}

// skipLinger sends the queued records without waiting for more.
func (pp *partitionProducer) skipLinger() {
	pp.mu.Lock()
	pp.urgent = max(pp.urgent, pp.box.Added())
	pp.mu.Unlock()
	pp.wakeWriter()
}

// flush returns a channel that is closed when everything queued before is settled and handed out.
func (pp *partitionProducer) flush() <-chan struct{} {
	f := flushWaiter{done: make(chan struct{})}
	pp.mu.Lock()
	f.index = pp.box.Added()
	pp.urgent = max(pp.urgent, f.index)
	if f.index <= pp.box.Low() && len(pp.results) == 0 && !pp.completing {
		close(f.done)
	} else {
		pp.flushes = append(pp.flushes, f)
	}
	pp.mu.Unlock()
	pp.wakeWriter()
	return f.done
}

// nextSequence returns the sequence number of the next record to be queued.
func (pp *partitionProducer) nextSequence() protocol.Sequence {
	pp.mu.Lock()
	defer pp.mu.Unlock()
	next, _ := pp.box.Next()
	return next + protocol.Sequence(pp.box.Unsealed())
}

// expire applies the delivery timeout to the oldest batch in flight and to the records that wait for a batch.
func (pp *partitionProducer) expire() {
	defer pp.deliver()
	pp.mu.Lock()
	defer pp.mu.Unlock()
	if pp.dead != nil {
		return
	}
	since := time.Now().Add(-pp.p.cfg.deliveryTimeout)
	if b := pp.oldestTimed(); b != nil && !b.Sealed.After(since) {
		end := pp.giveUp(false, pp.withCause(errDeliveryTimeout))
		if pp.renew != nil {
			pp.renew(end) // its stream belongs to the old identity
		}
	}
	pp.box.Expire(since, pp.withCause(errDeliveryTimeout))
	pp.armDeliveryTimer()
}

// armDeliveryTimer sets the delivery timeout for the oldest batch in flight and the oldest record that waits for a
// batch. Called with mu held.
func (pp *partitionProducer) armDeliveryTimer() {
	if pp.deliveryTimer == nil || pp.dead != nil {
		return
	}
	since := pp.box.OldestPending()
	if b := pp.oldestTimed(); b != nil && (since.IsZero() || b.Sealed.Before(since)) {
		since = b.Sealed
	}
	if since.IsZero() {
		pp.deliveryTimer.Stop()
	} else {
		pp.deliveryTimer.Reset(time.Until(since.Add(pp.p.cfg.deliveryTimeout)))
	}
}

// oldestTimed returns the batch to which the delivery timeout applies, or nil. Batches that only wait to be withdrawn
// have no timeout. Called with mu held.
func (pp *partitionProducer) oldestTimed() *outbox.Batch {
	if pp.mustFence && pp.box.Waiting() <= pp.box.Pending() {
		return nil
	}
	return pp.box.Oldest()
}

var errDeliveryTimeout = errors.New("delivery timeout")

// giveUp fails the sealed batches and returns the error that ends the session. This leaves a gap in the sequence, so an
// anonymous producer continues under a new identity and a named one stops. A producer that withdraws records keeps
// an identity that the partition knows, in order to fence them. Called with mu held.
func (pp *partitionProducer) giveUp(definite bool, err error) error {
	if pp.p.withdraws() {
		pp.requireFence(cluster.Retry(err))
		if !isForgotten(err) {
			pp.box.CancelSealed(err)
			return cluster.Retry(err)
		}
	}
	pp.box.FailSealed(definite, err)
	pp.stream = nil
	if pp.p.cfg.name != "" {
		pp.dead = fmt.Errorf("%w: %w", ErrPoisoned, err)
		pp.box.FailAll(definite, pp.dead)
		pp.failWaiters()
		return cluster.Stop(pp.dead)
	}
	pp.newIdentity()
	pp.box.Renew()
	return cluster.Retry(err)
}

// reason returns why the partition producer stopped.
func (pp *partitionProducer) reason() error {
	pp.mu.Lock()
	defer pp.mu.Unlock()
	return pp.dead
}
