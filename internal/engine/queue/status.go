package queue

import (
	"errors"
	"sync"
	"sync/atomic"

	"github.com/trunkline/trunkline/internal/engine/offsetset"
	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/protocol"
)

// Status reports the progress of a queue.
type Status struct {
	Loaded       bool   // the queue has started, and is not held
	Ready        int    // messages within the read-ahead that a worker could receive now
	Suspects     int    // also ready, but a worker gets only one at a time
	Scheduled    uint64 // messages whose delivery time or retry time has not come
	Delivered    uint64 // messages delivered under this leadership
	PublishError string // why outputs cannot be published; "" if no failure is known
	Removed      uint64 // messages that retention removed before they were final, under this leadership
	Blocked      string // the limit that prevents delivery; "" if none
	DeadLetterTo string // the topic that the policy names, or the default one once it exists

	// Counts covers all partitions of the subscription that this broker has led, so that a leader change lowers nothing.
	Counts Counts

	firstDue firstDue
}

// Counts says how the attempts of a subscription have ended.
type Counts struct {
	Outcomes [state.Discarded + 1]uint64 // by state.Outcome
	Retries  uint64
}

// counters is the Counts of a subscription, which all its queues add to.
type counters struct {
	outcomes [state.Discarded + 1]atomic.Uint64
	retries  atomic.Uint64
}

func (c *counters) read() Counts {
	counts := Counts{Retries: c.retries.Load()}
	for outcome := range c.outcomes {
		counts.Outcomes[outcome] = c.outcomes[outcome].Load()
	}
	return counts
}

// Split divides the messages that wait for an attempt, which the replicated state counts, into ready and scheduled
// ones. Both are 0 if that is not known.
func (s Status) Split(waiting uint64) (ready, scheduled uint64) {
	if !s.Loaded {
		return 0, 0
	}
	scheduled = min(s.Scheduled, waiting) // the status includes the steps in flight
	return waiting - scheduled, scheduled
}

// countedSet is a set of offsets that knows its size.
type countedSet struct {
	offsets offsetset.Set
	count   uint64
}

func (s *countedSet) set(o protocol.Offset, member bool) {
	switch {
	case s.offsets.Contains(o) == member:
	case member:
		s.offsets.Add(o)
		s.count++
	default:
		s.offsets.Remove(o)
		s.count--
	}
}

func (s *countedSet) recount() { s.count = s.offsets.CountFrom(0) }

// statusSnapshot makes a queue's Status available to other goroutines.
type statusSnapshot struct {
	mu      sync.Mutex // the last to be taken
	current Status
	refused bool // the cause of PublishError lasts until a user acts
}

// updateStatus records the result of this iteration in the status.
func (q *queue) updateStatus() {
	blocked := q.blockedReason()
	q.trackLag()
	o := &q.status
	o.mu.Lock()
	defer o.mu.Unlock()
	o.current.Ready, o.current.Suspects, o.current.Blocked = q.ready.count, q.ready.suspectCount, blocked
	o.current.Loaded, o.current.Scheduled, o.current.firstDue = !q.held, q.scheduled.count, q.lag.first
	for i := range q.deliveries {
		o.current.Delivered += uint64(len(q.deliveries[i].d.offsets))
	}
}

// blockedReason describes the limit that prevents delivery, or returns "".
func (q *queue) blockedReason() string {
	if q.held {
		return "the topic is held until `trunkline topic resume`"
	}
	if q.paused {
		return "the shared subscriptions of the partition together have reached the limit of open messages and parked keys"
	}
	if grants, firstAttempts := q.st.Room(); grants > 0 && firstAttempts <= 0 {
		return "the subscription has reached its limit of messages that were attempted and are not finished"
	}
	if q.outboxes.exhausted {
		return "its pending dead letters or forwards have used up their share of the broker's budget pending_outputs"
	}
	if q.memory.leases.denied && q.leaseRoom(1) == 0 {
		return "its leased messages have used up their share of the broker's budget open_jobs"
	}
	if q.memoryFull() {
		return "too many messages wait in the leader's memory, because they were retried before their keys were parked, or because the subscription has reached its limit of parked keys"
	}
	return ""
}

// countRemoved counts messages that retention removed before they were final.
func (q *queue) countRemoved(n uint64) {
	q.m.metrics.ended.WithLabelValues("removed").Add(float64(n))
	q.status.mu.Lock()
	defer q.status.mu.Unlock()
	q.status.current.Removed += n
}

// setPublishError records in the status whether outputs could be published.
func (q *queue) setPublishError(err error) {
	q.status.mu.Lock()
	defer q.status.mu.Unlock()
	q.status.current.PublishError = ""
	forbidden := errors.Is(err, protocol.ErrForbidden) || errors.Is(err, ErrIdentityDeleted)
	q.status.refused = state.IsFull(err) || forbidden || errors.Is(err, protocol.ErrTopicNotFound)
	if err != nil {
		q.status.current.PublishError = err.Error()
	}
}

func (q *queue) outputsRefused() bool {
	q.status.mu.Lock()
	defer q.status.mu.Unlock()
	return q.status.refused
}

// Status returns the status of a shared subscription on a partition led here.
func (m *Manager) Status(tp protocol.TopicPartition, subscription string) (Status, bool) {
	q := m.queue(tp, subscription)
	if q == nil {
		return Status{}, false
	}
	q.status.mu.Lock()
	status := q.status.current
	q.status.mu.Unlock()
	status.Counts, status.DeadLetterTo = q.s.counters.read(), q.reportedDeadLetterTopic()
	return status, true
}
