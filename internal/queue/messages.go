package queue

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/trunkline/trunkline/internal/state"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/attr"
	"github.com/trunkline/trunkline/protocol/batch"
)

// MessageAction is what a MessageRequest does.
type MessageAction uint8

// The actions.
const (
	LookUp MessageAction = iota
	Cancel
	Reschedule
)

// MessageRequest looks up or changes messages of one partition.
type MessageRequest struct {
	Action       MessageAction
	Subscription string // "" means every shared subscription of the partition
	Offsets      []protocol.Offset
	DeliverAt    int64                    // for Reschedule, in Unix ms
	Allow        func(*batch.Record) bool // reports whether the caller may see and change a message; nil allows all
}

// MessageState is where a message is in one subscription.
type MessageState uint8

// The states.
const (
	Unknown   MessageState = iota // the log has no such message, or the caller may not see it
	Scheduled                     // it is not due yet
	Ready                         // it waits for a worker, or for an earlier message of its key
	Parked                        // its key is parked
	Delayed                       // it waits for another attempt
	Leased                        // a worker holds it
	Finished                      // it has ended in another way than by Cancel
	Cancelled
)

// MessageStatus describes a message in one subscription, after the request's change.
type MessageStatus struct {
	Subscription         string
	Offset               protocol.Offset
	State                MessageState
	DeliverAt, ExpiresAt int64 // Unix ms, or 0; DeliverAt is the time of the next attempt if there has been one
	Priority             uint8
	Attempts             uint32 // 0 once the message is final
	Err                  error  // why the message was not changed
}

// outputsPoll is how often a cancellation checks whether the receipts of earlier ones have been published.
const outputsPoll = 20 * time.Millisecond

// Messages serves a request on a partition that is led here, and returns once its changes are committed. The result has
// a status for each subscription and offset, in that order. A request can safely be repeated.
func (m *Manager) Messages(ctx context.Context, tp protocol.TopicPartition, r MessageRequest) (all []MessageStatus, err error) {
	if r.Action != LookUp && m.cfg.CheckExtended != nil {
		if err := m.cfg.CheckExtended(); err != nil {
			return nil, err
		}
	}
	notLeader := protocol.Errorf(protocol.CodeNotLeader, "this broker does not lead partition %s", tp)
	p, ok := m.cfg.Partition(tp)
	if !ok {
		return nil, notLeader
	}
	_, lost, leads := p.Leading()
	if !leads {
		return nil, notLeader
	}
	cursors := p.Cursors()
	maps.DeleteFunc(cursors, func(name string, c state.Cursor) bool {
		return !c.Shared || r.Subscription != "" && name != r.Subscription
	})
	if len(cursors) == 0 {
		return nil, protocol.Errorf(protocol.CodeNotFound, "partition %s has no such shared subscription", tp)
	}
	for _, name := range slices.Sorted(maps.Keys(cursors)) {
		m.serve(tp, name, p, lost, nil)
		q := m.queue(tp, name)
		if q == nil {
			return nil, notLeader
		}
		for rest := r.Offsets; len(rest) > 0; {
			done, err := q.serveMessages(ctx, &r, rest)
			if err != nil {
				return nil, err
			}
			if len(done) == 0 && !wait.For(ctx, outputsPoll) {
				return nil, protocol.Errorf(protocol.CodeTimeout, "the receipts of earlier messages of partition %s are still being sent", tp)
			}
			all, rest = append(all, done...), rest[len(done):]
		}
	}
	return all, nil
}

// serveMessages serves as many of the offsets as suit one iteration of the event loop.
func (q *queue) serveMessages(ctx context.Context, r *MessageRequest, offsets []protocol.Offset) ([]MessageStatus, error) {
	var done []MessageStatus
	committed, readable := make(chan bool, 1), true
	queued := q.submit(func() {
		if q.st == nil { // the queue is closing
			committed <- false
			return
		}
		budget, now := q.newBudget(), q.m.wallMillis()
		for _, o := range offsets {
			if r.Action == Cancel && q.outboxes.pending >= maxPendingOutputs || !budget.spend() {
				break
			}
			s := MessageStatus{Subscription: q.s.key.name, Offset: o}
			if readable = q.serveMessage(r, &s, now); !readable {
				break
			}
			done = append(done, s)
		}
		q.flush = true
		q.callbacks = append(q.callbacks, func(ok bool) { committed <- ok })
	})
	if queued {
		select {
		case ok := <-committed:
			if ok && readable {
				return done, nil
			}
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		}
	}
	return nil, protocol.Errorf(protocol.CodeUnavailable, "the request was interrupted on partition %s: try again", q.tp)
}

// serveMessage serves a request for the message of s. It reports false if the log cannot be read.
func (q *queue) serveMessage(r *MessageRequest, s *MessageStatus, now int64) bool {
	var record *batch.Record
	if start, end := q.p.Bounds(); start <= s.Offset && s.Offset < end {
		p, ok := q.readBatch(s.Offset)
		if !ok {
			return false
		}
		record = p.record(s.Offset)
	}
	if record == nil || r.Allow != nil && !r.Allow(record) {
		if r.Action != LookUp {
			s.Err = protocol.Errorf(protocol.CodeNotFound, "partition %s has no such message at offset %d", q.tp, s.Offset)
		}
		return true
	}
	if q.isPregranted(s.Offset) { // it has just been published, and the next scan would deliver it
		q.scan(now)
		if q.isPregranted(s.Offset) || q.broken {
			return false
		}
	}
	q.describe(s, record, now)
	switch {
	case r.Action == LookUp, r.Action == Cancel && s.State == Cancelled:
		return true
	case s.State == Leased:
		s.Err = protocol.Errorf(protocol.CodeInUse, "a worker holds the message")
		return true
	case s.State == Finished || s.State == Cancelled:
		s.Err = protocol.Errorf(protocol.CodeInvalidRequest, "the message has already ended")
		return true
	case r.Action == Reschedule:
		s.Err = q.reschedule(s, r.DeliverAt, now)
	default:
		i, ok := q.findWaiting(s.Offset)
		if !ok {
			return false
		}
		if i != nil {
			q.finish(i, state.Cancelled, "")
		}
	}
	q.describe(s, record, now)
	return true
}

// describe fills in the status of a message from its record and the state.
func (q *queue) describe(s *MessageStatus, r *batch.Record, now int64) {
	a := attr.Parse(r.Headers)
	j, open := q.st.Job(s.Offset)
	s.DeliverAt, s.ExpiresAt, s.Priority, s.Attempts = a.DeliverAt, a.ExpiresAt, a.Priority, j.Attempts
	if at, rescheduled := q.st.Rescheduled(s.Offset); rescheduled {
		s.DeliverAt = at
	}
	s.DeliverAt = max(s.DeliverAt, j.At)
	_, parked := q.st.Parked(string(r.Key))
	switch {
	case q.st.Cancelled(s.Offset):
		s.State = Cancelled
	case q.st.Final(s.Offset) || j.Outcome != 0 || !open && !q.filter.Selects(r):
		s.State = Finished
	case j.Lease != 0:
		s.State = Leased
	case s.DeliverAt > now && open:
		s.State = Delayed
	case s.DeliverAt > now:
		s.State = Scheduled
	case parked && r.Key != nil:
		s.State = Parked
	default:
		s.State = Ready
	}
}

// reschedule replaces the delivery time of a waiting message.
func (q *queue) reschedule(s *MessageStatus, at, now int64) error {
	o := s.Offset
	n, _ := q.st.RescheduledMessages()
	previous, known := q.st.Rescheduled(o)
	if err := (attr.Attributes{DeliverAt: at, ExpiresAt: s.ExpiresAt}).Check(); err != nil {
		return err
	}
	switch {
	case known && previous == at && s.DeliverAt == at:
		return nil
	case !known && n >= state.MaxRescheduled:
		return protocol.Errorf(protocol.CodeLimitExceeded,
			"%d rescheduled messages are waiting on partition %s, which is the limit: cancel the message and publish it again", n, q.tp)
	}
	q.addChange(state.Change{Kind: state.Reschedule, From: o, Count: 1, At: at})
	q.garbage++
	switch i := q.items[o]; {
	case i == nil:
		q.timers.add(timer{at: at, offset: o})
	case i.attempts == 0: // like any message that is not due, it blocks no other message of its key
		q.dequeue(i)
		delete(q.items, o)
		q.timers.add(timer{at: at, offset: o})
	default:
		i = q.ready.replace(i)
		q.items[o], i.due, i.deliverAt = i, at, at
		q.schedule(i, now)
	}
	return nil
}
