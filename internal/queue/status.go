package queue

import (
	"fmt"
	"sync"

	"github.com/trunkline/trunkline/protocol"
)

// Status says whether a queue gets on.
type Status struct {
	Ready        int    // messages that a worker could have now, of those looked at ahead
	Suspects     int    // messages that are ready too, but of which a worker gets one at a time
	Delivered    uint64 // messages handed out under this leadership
	PublishError string // why dead letters or receipts cannot be sent; "": they can, as far as is known
	Removed      uint64 // messages that retention removed before they were final, under this leadership
	Blocked      string // which limit keeps messages from being handed out; "": none
}

// outlook is what a queue shows of itself.
type outlook struct {
	mu  sync.Mutex // the last to be taken
	now Status
}

// show tells what this turn has done.
func (q *queue) show() {
	blocked := q.blocked()
	o := &q.outlook
	o.mu.Lock()
	defer o.mu.Unlock()
	o.now.Ready, o.now.Suspects, o.now.Blocked = q.shelf.count, q.shelf.lone, blocked
	for i := range q.parcels {
		o.now.Delivered += uint64(len(q.parcels[i].p.offsets))
	}
}

// blocked returns which limit keeps messages from being handed out, "" if none does.
func (q *queue) blocked() string {
	if q.rests {
		return "the shared subscriptions of the partition together have reached the limit of open messages and parked keys"
	}
	if len(q.items) < maxItems || q.shelf.count+q.shelf.lone > 0 {
		return ""
	}
	if _, next := q.p.Bounds(); next <= q.read {
		return ""
	}
	return fmt.Sprintf("the look-ahead window of %d messages is full and none of them is ready, so later messages are not delivered even if they are due", maxItems)
}

// countRemoved counts messages that retention removed before they were final.
func (q *queue) countRemoved(n uint64) {
	q.m.metrics.ended.WithLabelValues("removed").Add(float64(n))
	q.outlook.mu.Lock()
	defer q.outlook.mu.Unlock()
	q.outlook.now.Removed += n
}

// mailed notes whether letters could be sent.
func (q *queue) mailed(err error) {
	q.outlook.mu.Lock()
	defer q.outlook.mu.Unlock()
	q.outlook.now.PublishError = ""
	if err != nil {
		q.outlook.now.PublishError = err.Error()
	}
}

// Status tells of a shared subscription on a partition that is led here.
func (m *Manager) Status(tp protocol.TopicPartition, subscription string) (Status, bool) {
	q := m.queue(tp, subscription)
	if q == nil {
		return Status{}, false
	}
	q.outlook.mu.Lock()
	defer q.outlook.mu.Unlock()
	return q.outlook.now, true
}
