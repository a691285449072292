package queue

import (
	"slices"

	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/internal/injected"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/attr"
	"github.com/trunkline/trunkline/protocol/batch"
)

const (
	// readAhead is how many ready messages of each priority are loaded ahead of the workers.
	readAhead = 1000
	// maxLoads and maxLoadBytes bound what one iteration spends on each kind of loading, so that none delays the
	// others.
	maxLoads     = 4096
	maxLoadBytes = 2 << 20
	// maxLoaded is the number of messages in memory from which the backlog waits. Other bounds keep a queue below it,
	// unless an ordered subscription is asked to park far more keys than it can, or the keys of many retries are
	// parked.
	maxLoaded = 3 * state.MaxOpenJobs
)

// loadBudget counts what one kind of loading has spent in this iteration.
type loadBudget struct {
	q     *queue
	loads int
	limit int64 // of batchCache.bytesRead
}

func (q *queue) newBudget() *loadBudget {
	return &loadBudget{q: q, limit: q.cache.bytesRead.Load() + maxLoadBytes}
}

// spend counts a message. It reports false if the budget is used up, in which case the next iteration follows at once.
func (b *loadBudget) spend() bool {
	b.loads++
	if b.loads > maxLoads || b.q.cache.bytesRead.Load() >= b.limit {
		wait.Signal(b.q.wake)
		return false
	}
	return !b.q.broken
}

// fill loads messages until enough of each priority are ready, the most urgent first.
func (q *queue) fill(now int64) {
	q.loadOpen(now)
	q.loadRetries(now)
	q.loadHeld(now)
	budget := q.newBudget()
	for priority := range q.backlog.all {
		for q.hasRoom(priority) && q.loadFirst(priority, now, budget) {
			q.holdStalled()
		}
	}
	q.holdStalled()
	if q.atEnd && (len(q.items) == 0 || !q.hasWorkers) {
		q.cache.clear()
	}
}

// hasRoom reports whether another message of a priority may be loaded from the backlog.
func (q *queue) hasRoom(priority uint8) bool {
	most := readAhead
	if !q.hasWorkers {
		most = minReadAhead
	}
	return q.mayLoad(priority, most) && !q.memoryFull() && !q.paced(priority)
}

func (q *queue) memoryFull() bool { return len(q.items) >= q.m.maxLoaded }

// canFill reports whether fill would load something now.
func (q *queue) canFill() bool {
	for priority := range q.backlog.all {
		if q.hasRoom(priority) {
			return true
		}
	}
	for priority := range q.retries.due.all {
		if q.hasRoomForRetry(priority) {
			return true
		}
	}
	return q.canLoadHeld()
}

// hasBacklog reports whether any message that is not in memory may be ready.
func (q *queue) hasBacklog() bool {
	return q.backlog.priorities|q.retries.due.priorities != 0 || !q.unloaded.Empty() || q.resumed.classes != 0
}

// loadFirst loads the oldest message of a priority. It reports false if it has made no progress. A message that was
// rescheduled may be in the backlog before the index has reached it, and then waits for its predecessors to be found.
func (q *queue) loadFirst(priority uint8, now int64, budget *loadBudget) bool {
	o, ok := q.backlog.byPriority[priority].First()
	if !ok || o >= q.scanPos || !budget.spend() {
		return false
	}
	if q.loadable(o, now) {
		if q.policy.Ordered && !q.loadPredecessors(o, now, budget) {
			return false
		}
		if _, ok := q.loadMessage(o, now); !ok {
			return false
		}
	}
	q.backlog.removeBelow(priority, q.st.NextOpen(o+1))
	return true
}

// loadPredecessors loads the earlier messages of the same key that are in the backlog with another priority, because
// a message must not overtake them. It reports whether all of them are loaded.
func (q *queue) loadPredecessors(o protocol.Offset, now int64, budget *loadBudget) bool {
	oldest := q.backlog.oldest(o)
	if oldest == o {
		return true
	}
	p, ok := q.readBatch(o)
	if !ok || p.record(o) == nil || p.record(o).Key == nil {
		return ok
	}
	key, loaded, passed := p.record(o).Key, false, 0
	searched, known := q.backlog.searched[string(key)]
	for earlier, err := range q.index.WithKey(key, max(oldest, searched), o) {
		if err != nil {
			q.indexFailed(err)
			return false
		}
		passed++
		priority := q.index.Priority(earlier)
		if !q.backlog.byPriority[priority].Contains(earlier) {
			continue
		}
		if loaded && !budget.spend() { // the first is always loaded, or reading a large batch could use up every budget
			q.backlog.markSearched(key, earlier)
			return false
		}
		loaded = true
		if q.loadable(earlier, now) {
			if _, ok := q.loadMessage(earlier, now); !ok {
				return false
			}
		}
		q.backlog.remove(priority, earlier)
	}
	if known || passed >= minSearched {
		q.backlog.markSearched(key, max(searched, o))
	}
	return true
}

// loadable reports whether a message is to be loaded now. One that has expired is left to expireWaiting, and one that
// the state delays has a timer. If the clock was set back, that timer may have fired, and loading sets a new one.
func (q *queue) loadable(o protocol.Offset, now int64) bool {
	if q.st.Final(o) || q.items[o] != nil {
		return false
	}
	return !q.expired.Contains(o) && q.delayedUntil(o) <= max(now, q.firedUntil)
}

// delayedUntil returns the time before which a retry or a reschedule keeps a message from being delivered, or 0.
func (q *queue) delayedUntil(o protocol.Offset) int64 {
	if j, open := q.st.Job(o); open {
		return j.At
	}
	at, _ := q.st.Rescheduled(o)
	return at
}

// trackOpen makes sure that the open and the rescheduled messages are loaded when they are needed. In an
// ordered subscription, the open ones are loaded at once: they are the heads of their keys, even if older messages were
// published with a delay.
func (q *queue) trackOpen(now int64) {
	_, rescheduled := q.st.RescheduledMessages()
	for o, at := range rescheduled {
		if _, open := q.st.Job(o); !open && !injected.Bug("bug.reschedule-without-timer") {
			q.scheduled.set(o, at > now)
			q.timers.add(timer{at: at, offset: o})
		}
	}
	for _, o := range q.openOffsetsFrom(0) {
		q.scheduled.set(o, false)
		if !q.policy.Ordered || q.stopped() || q.findItem(o) == nil {
			q.unloaded.Add(o)
		}
	}
}

// loadOpen loads open messages, however many are ready, because their leases must expire and their outputs be sent.
func (q *queue) loadOpen(now int64) {
	budget := q.newBudget()
	for o, ok := q.unloaded.First(); ok && budget.spend(); o, ok = q.unloaded.First() {
		if _, open := q.st.Job(o); open && q.items[o] == nil {
			if _, ok := q.loadMessage(o, now); !ok {
				return
			}
		}
		q.unloaded.Remove(o)
	}
}

// openOffsetsFrom returns the sorted offsets of the open messages, starting at from.
func (q *queue) openOffsetsFrom(from protocol.Offset) (all []protocol.Offset) {
	_, jobs := q.st.Jobs()
	for o := range jobs {
		if o >= from {
			all = append(all, o)
		}
	}
	slices.Sort(all)
	return all
}

// findItem returns the item of an open message, or nil if the message cannot be read.
func (q *queue) findItem(o protocol.Offset) *item {
	if i := q.items[o]; i != nil || q.st.Final(o) || q.isPregranted(o) {
		return i
	}
	i, _ := q.loadMessage(o, q.m.steadyMillis())
	return i
}

// readBatch returns a batch that has a message. It reports false if the log cannot be read now: retention may have
// passed the message, or the log may be closed, which a later iteration sees.
func (q *queue) readBatch(o protocol.Offset) (*decodedBatch, bool) {
	if p := q.cache.records.get(o); p != nil {
		return p, true
	}
	p, decoded, err := q.cache.fetch(o)
	ok := err == nil && p != nil
	worthCaching := ok && decoded && len(p.records) >= minRecordsToCache
	if worthCaching && p.record(o) != nil && q.outOfOrder(o, p.record(o)) {
		q.cacheRecords(p)
	}
	q.readFailed = q.readFailed || !ok
	return p, ok
}

// readItem creates the item of a message that is neither final nor in memory, without scheduling it. The item is nil if
// the offset has no record for this subscription and has ended instead, or if the log cannot be read, in which case ok
// is false.
func (q *queue) readItem(o protocol.Offset) (i *item, epoch protocol.Epoch, ok bool) {
	p, ok := q.readBatch(o)
	if !ok {
		return nil, 0, false
	}
	r := p.record(o)
	switch {
	case p.unreadable:
		q.rejectUnreadable(p, o)
		return nil, 0, true
	case r == nil:
		q.passMissing(o)
		return nil, 0, true
	case q.passUnselected(o, r):
		return nil, 0, true
	}
	a := attr.ParseSteady(r.Headers)
	if at, rescheduled := q.st.Rescheduled(o); rescheduled {
		a.DeliverAt = at
	}
	i = &item{
		offset: o, key: string(r.Key), keyed: r.Key != nil, state: stateDelayed, due: a.DeliverAt, deliverAt: a.DeliverAt, expires: a.ExpiresAt,
		appendedAt: p.header.AppendTime, size: uint32(batch.EncodedSize(r)), priority: a.Priority,
		wouldLoop: attr.DiedIn(r.Headers, q.policy.DeadLetterTo),
		// Even listing dead letters acknowledges the receipts that share their topic, although nobody has read them.
		onlyPassed: q.s.key.name == protocol.ResendSubscription && isReceipt(r),
	}
	// An MQTT client acknowledges only the arrival of a message, so its group sends no receipt. A message that is
	// replayed has had its receipt, and that outcome is final.
	if a.ReceiptTo != "" && !protocol.IsGroupQueue(q.s.key.name) && !q.st.Replayed(o) {
		i.receiptTo, i.publisher = a.ReceiptTo, attr.PublisherOf(r.Headers)
	}
	q.items[o], q.ready.leastUrgent = i, max(q.ready.leastUrgent, i.priority)
	q.memory.keyBytes += len(i.key)
	q.restoreHead(i)
	return i, p.header.Epoch, true
}

// loadMessage is readItem, and then puts the message where the replicated state says it is.
func (q *queue) loadMessage(o protocol.Offset, now int64) (_ *item, ok bool) {
	i, epoch, ok := q.readItem(o)
	if i == nil {
		return nil, ok
	}
	q.restoreExpiryState(i)
	j, tried := q.st.Job(o)
	if tried && q.isPregranted(o) {
		if q.usePregrant(i, epoch, now) {
			return i, true
		}
		j, tried = state.Job{}, false
	}
	if tried {
		i.attempts, i.due = j.Attempts, j.At
	}
	switch {
	case j.Outcome != 0:
		q.addOutputs(i, j.Outputs)
		return i, true
	case j.Lease != 0:
		q.ready.markHead(i)
		q.restoreLease(i, j)
		i.woken = true // unknown here; an extra delivery is better than a missed wake-up
		return i, true
	case tried:
		if _, blocked := q.retryHead(i.key); !blocked {
			q.ready.markHead(i)
		}
	}
	q.schedule(i, now)
	return i, true
}

// rejectUnreadable rejects a message of a batch that cannot be decoded, so that it blocks no others. Its dead letter
// records only its position.
func (q *queue) rejectUnreadable(p *decodedBatch, o protocol.Offset) {
	if q.unreadableTo != p.header.Next() {
		q.m.cfg.Log.Error("skipping unreadable messages", "partition", q.tp, "subscription", q.s.key.name, "from", o, "to", p.header.Next()-1)
		q.unreadableTo = p.header.Next()
	}
	j, _ := q.st.Job(o)
	i := &item{offset: o, lease: j.Lease, state: stateDelayed, appendedAt: p.header.AppendTime}
	q.items[o] = i
	if j.Outcome != 0 {
		q.addOutputs(i, j.Outputs)
		return
	}
	q.finishWithOutputs(i, state.Rejected, q.outputsFor(i, state.Rejected), "its batch cannot be read")
	q.m.metrics.ended.WithLabelValues("unreadable").Inc()
}

// passMissing makes an offset final that has no record, as those of an aborted transaction. It may have been
// pregranted before the partition's first transaction.
func (q *queue) passMissing(o protocol.Offset) {
	j, _ := q.st.Job(o)
	if q.isPregranted(o) {
		q.trimPregrants(o + 1)
	}
	if j.Outcome == 0 {
		q.addChange(state.Change{Kind: state.End, From: o, Count: 1, Held: j.Lease, Outcome: state.Done})
	}
}
