package queue

import (
	"maps"
	"sync"
	"time"

	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/internal/failpoint"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
)

const (
	// RemovalGrace is how long retention waits for leased messages and for outputs that cannot be published.
	RemovalGrace = 5 * time.Minute
	// stuckFlowMillis is how long retention waits at a congested flow without progress before it turns to later
	// messages.
	stuckFlowMillis = 20_000

	removalReason = "the topic's retention removed it"
)

// expireWaiting ends the waiting messages that the index has found expired.
func (q *queue) expireWaiting(now int64) {
	if now < q.index.Clock() { // the clock was set back, and they may still be valid
		return
	}
	budget := q.newBudget()
	for o, ok := q.expired.First(); ok && budget.spend(); o, ok = q.expired.First() {
		i, ok := q.findWaiting(o)
		if !ok {
			return
		}
		if i != nil {
			q.expire(i)
		}
		q.expired.RemoveBelow(q.st.NextOpen(o + 1))
	}
}

// findWaiting returns the item of a message that the caller is about to end, or nil if the message is leased or has
// ended. It reports false if the log cannot be read.
func (q *queue) findWaiting(o protocol.Offset) (_ *item, ok bool) {
	if j, _ := q.st.Job(o); q.st.Final(o) || j.Lease != 0 || j.Outcome != 0 {
		return nil, true
	}
	if i := q.items[o]; i != nil {
		return i, true
	}
	i, _, ok := q.readItem(o)
	return i, ok
}

// removal is what retention has asked of a queue.
type removal struct {
	mu       sync.Mutex
	below    protocol.Offset // the messages below it are to be ended
	since    time.Time       // of the request, or of the last message that was ended for it
	rescan   bool            // some may have been leased when the queue last looked
	released protocol.Offset // retention may remove the records below it
	evicted  protocol.Offset // below it, leased messages are ended too
	overdue  bool            // the last eviction has given up waiting
	maxAge   uint64          // the retention by age behind the request, in ms; 0 if there is none
	examined protocol.Offset // none of the messages below it is spared (scheduled_jobs.go)
	spares   bool            // the one at examined is

	activation protocol.Activation // to which the request applies; a seek makes it void
}

// Release is called before retention removes the records below an offset of a partition that is led here. It makes the
// shared subscriptions end their unfinished messages there, with receipts and dead letters, and returns the offset
// below which they have finished. It does not block, and the caller asks again later. maxAge is the retention by age in
// milliseconds that the caller applies, or 0.
func (m *Manager) Release(tp protocol.TopicPartition, below protocol.Offset, maxAge uint64) protocol.Offset {
	p, ok := m.cfg.Partition(tp)
	if !ok {
		return 0
	}
	_, lost, leads := p.Leading()
	released := below
	for name, c := range p.Cursors() {
		if !c.Shared || c.Offset >= below {
			continue
		}
		if leads {
			m.serve(tp, name, p, lost, nil)
		}
		q := m.queue(tp, name)
		if q == nil {
			return 0
		}
		released = min(released, q.requestRemoval(c, below, maxAge))
	}
	return released
}

// requestRemoval is Release for one queue, whose committed cursor is given. A request replaces the previous one only
// when that is complete, or the offset of a busy partition would always stay ahead of the queue.
func (q *queue) requestRemoval(c state.Cursor, below protocol.Offset, maxAge uint64) protocol.Offset {
	r := &q.removal
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.activation != c.Activation {
		r.activation, r.below, r.evicted = c.Activation, 0, 0
	}
	if c.Offset >= r.below || r.spares && c.Offset >= r.examined || time.Since(r.since) >= RemovalGrace {
		r.released = min(r.below, max(r.examined, c.Offset))
		r.below, r.since, r.maxAge, r.examined, r.spares = below, time.Now(), maxAge, 0, false
		if maxAge == 0 {
			r.examined = below
		}
	}
	r.rescan = true
	wait.Signal(q.wake)
	return r.released
}

// progress restarts the grace period, so that it does not cut off outputs that are still flowing.
func (r *removal) progress() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.since = time.Now()
}

// endRemoved ends the waiting messages that retention is about to remove.
func (q *queue) endRemoved() {
	q.examineRemoval()
	r := &q.removal
	r.mu.Lock()
	below, evicted := max(min(r.below, r.examined), r.evicted), r.evicted
	if r.activation != q.index.activation {
		below = 0
	}
	now := q.m.monotonicMillis()
	if r.rescan && (now >= q.nextRescan || evicted > q.st.Floor) {
		q.removalPos, r.rescan = 0, false
	}
	r.mu.Unlock()
	budget := q.newBudget()
	for o := q.st.NextOpen(q.removalPos); o < below && q.hasRoomForDeadLetter() && budget.spend(); o = q.st.NextOpen(o + 1) {
		if f := q.blockingFlow(o); f != nil {
			refused := o < evicted && q.outputsRefused() && q.failing(f.route)
			if !refused && now-f.progressAt < stuckFlowMillis {
				return
			}
			// The messages of others get their receipts. This one loses its own, unless a later scan finds room for it.
			q.removalPos, q.nextRescan = o+1, now+stuckFlowMillis
			if o < evicted {
				r.progress()
			}
			continue
		}
		i, ok := q.findWaiting(o)
		if !ok {
			return
		}
		if j, _ := q.st.Job(o); j.Lease != 0 && o < evicted && !q.inTransaction(o) {
			i = q.findItem(o)
			if i != nil {
				q.revoke(i)
			}
		}
		q.removalPos = o + 1
		if i != nil {
			q.finishWithOutputs(i, state.Expired, q.outputsForRemoval(i), removalReason)
			failpoint.Hit("jobRemovedByRetention")
			q.countRemoved(1)
			r.progress()
		}
	}
}

// applyRetention skips the messages that retention has removed without waiting any longer.
func (q *queue) applyRetention() {
	start, _ := q.p.Bounds()
	if start <= q.st.Floor {
		return
	}
	floor, ended := q.st.Floor, q.st.FinalCount()
	q.skip(start)
	// Everything that the floor has passed is lost unless it was final, whether or not it was in memory.
	q.countRemoved(uint64(q.st.Floor-floor) - (ended - q.st.FinalCount()))
}

// skip makes all messages below an offset final and drops them from memory.
func (q *queue) skip(to protocol.Offset) {
	for o, i := range q.items {
		if o < to {
			q.endLease(i)
			q.removeItem(i)
		}
	}
	for o, c := range q.owners {
		if o < to {
			q.s.leasesEnded(c.worker, 1)
			delete(q.owners, o)
		}
	}
	maps.DeleteFunc(q.ready.inherited, func(_ string, h inheritance) bool { return h.until < to })
	for hash, o := range q.retries.heads {
		if o < to {
			q.dropRetryHead(hash, o)
		}
	}
	q.scheduled.offsets.RemoveBelow(to)
	q.scheduled.recount()
	q.cache.records.clear()
	q.trimPregrants(to)
	q.addChange(state.Change{Kind: state.Skip, From: to})
}

// outputsForRemoval returns the outputs of a message that retention ends. The default dead-letter topic gets only a job
// that has failed. Otherwise an abandoned queue would fill that topic, and leave no room for the failures of the others.
func (q *queue) outputsForRemoval(i *item) state.Outputs {
	job, _ := q.st.Job(i.offset) // An item that was just read from the log does not know its attempts.
	if job.Attempts > 0 || protocol.NamesDeadLetterTopic(q.policy.DeadLetterTo) {
		return q.outputsFor(i, state.Exhausted)
	}
	return q.outputsFor(i, state.Expired)
}
