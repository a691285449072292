package queue

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/internal/failpoint"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/attr"
	"github.com/trunkline/trunkline/protocol/batch"
	"github.com/trunkline/trunkline/protocol/wire"
)

// outputsPoll is how often a cancellation checks whether the receipts of earlier ones have been published.
const outputsPoll = 20 * time.Millisecond

const notPublisher = "the client may not consume the subscription, and is not recorded as the message's publisher: " +
	"brokers record it only for messages with a delivery time or a receipt topic"

// messageRequest is a request together with the caller's rights.
type messageRequest struct {
	*wire.ManageMessages
	allow func(*batch.Record) bool
}

// messageResult is the answer of one subscription for one message.
type messageResult struct {
	wire.MessageStatus
	unselected bool // the subscription's key pattern does not match the message
}

func (r *messageResult) refuse(code protocol.Code, why string) { r.Code, r.Message = code, why }

// Messages looks up, cancels or reschedules messages of a partition that is led here, and returns once the changes are
// committed. A request can safely be repeated. allow selects the messages that the caller may see and change; nil
// selects all, and a list of changes ignores it.
func (m *Manager) Messages(ctx context.Context, r *wire.ManageMessages, allow func(*batch.Record) bool) (*wire.MessageStatuses, error) {
	if err := m.checkMessageRequest(r); err != nil {
		return nil, err
	}
	if r.Steady {
		r = new(*r)
		r.DeliverAt, r.Steady = uint64(m.clocks().ToWall(int64(r.DeliverAt))), false
	}
	if r.Action == wire.ActionTrace {
		return m.trace(ctx, messageRequest{r, allow})
	}
	if r.Action == wire.ActionFindKey {
		return m.findKey(r)
	}
	queues, err := m.messageQueues(protocol.TopicPartition{Topic: r.Topic, Partition: r.Partition}, r.Subscription)
	if err != nil {
		return nil, err
	}
	if r.Action == wire.ActionListChanges {
		return queues[0].listChanges(r.Offsets[0])
	}
	if r.Action != r.Action.OnEach() {
		return serveSelection(ctx, queues, messageRequest{r, allow})
	}
	results, err := serveOffsets(ctx, queues, messageRequest{r, allow})
	if err != nil {
		return nil, err
	}
	out := mergeResults(results)
	if r.Action == wire.ActionLookUp {
		err = addOutcomes(queues[0].p, out.Statuses, allow == nil)
	}
	return out, err
}

// serveOffsets returns the results of each queue for as many offsets of a request as fit into the response.
func serveOffsets(ctx context.Context, queues []*queue, r messageRequest) ([][]messageResult, error) {
	offsets := r.Offsets[:min(len(r.Offsets), wire.MaxMessageStatuses/len(queues))]
	results := make([][]messageResult, len(queues))
	for n, q := range queues {
		for len(results[n]) < len(offsets) {
			done, err := q.serveMessages(ctx, r, offsets[len(results[n]):])
			if err != nil {
				return nil, err
			}
			if len(done) == 0 && !wait.For(ctx, outputsPoll) {
				return nil, protocol.Errorf(protocol.CodeTimeout, "the receipts of earlier messages of partition %s are still being sent", q.tp)
			}
			results[n] = append(results[n], done...)
		}
	}
	return results, nil
}

// checkMessageRequest refuses a request that is malformed or unknown.
func (m *Manager) checkMessageRequest(r *wire.ManageMessages) error {
	for n := 1; n < len(r.Offsets); n++ {
		if r.Offsets[n] <= r.Offsets[n-1] {
			return protocol.Errorf(protocol.CodeInvalidRequest, "the offsets must be in ascending order, and each may occur only once")
		}
	}
	switch {
	case r.Action != r.Action.OnEach():
		return checkSelection(r.Select)
	case r.Action == wire.ActionFindKey && r.Search == nil:
		return protocol.Errorf(protocol.CodeInvalidRequest, "a search needs a key")
	case r.Action > wire.ActionFindKey:
		return protocol.Errorf(protocol.CodeUnsupported, "this broker does not know the %s on messages", r.Action)
	case r.Action == wire.ActionListChanges && (r.Subscription == "" || len(r.Offsets) != 1):
		return protocol.Errorf(protocol.CodeInvalidRequest, "a list of changes needs a subscription and exactly one offset")
	}
	return nil
}

// messageQueues returns the queue of a subscription on a partition or, for the empty name, those of all subscriptions
// in the order of their names. The latter omit MQTT groups and the resending of dead letters, which do not work on a
// message, and whose finishing it must not make a cancellation fail.
func (m *Manager) messageQueues(tp protocol.TopicPartition, subscription string) ([]*queue, error) {
	p, lost, err := m.ledPartition(tp)
	if err != nil {
		return nil, err
	}
	var names []string
	for name, c := range p.Cursors() {
		inAll := subscription == "" && name != protocol.ResendSubscription && !protocol.IsGroupQueue(name)
		if c.Shared && (name == subscription || inAll) {
			names = append(names, name)
		}
	}
	switch {
	case len(names) == 0 && subscription == "":
		return nil, protocol.Errorf(protocol.CodeNotFound, "the topic has no shared subscription yet: start a worker, or run `trunkline subscription create --shared`")
	case len(names) == 0:
		return nil, protocol.Errorf(protocol.CodeNotFound, "the topic has no shared subscription %.64q", subscription)
	case len(names) > wire.MaxMessageStatuses:
		return nil, protocol.Errorf(protocol.CodeInvalidRequest, "the topic has %d shared subscriptions: name one of them", len(names))
	}
	return m.queuesOf(tp, p, lost, names)
}

func errNotLeader(tp protocol.TopicPartition) error {
	return protocol.Errorf(protocol.CodeNotLeader, "this broker does not lead partition %s", tp)
}

// ledPartition returns a partition that is led here, and a channel that is closed when that ends.
func (m *Manager) ledPartition(tp protocol.TopicPartition) (Partition, <-chan struct{}, error) {
	if p, ok := m.cfg.Partition(tp); ok {
		if _, lost, leads := p.Leading(); leads {
			return p, lost, nil
		}
	}
	return nil, nil, errNotLeader(tp)
}

// queuesOf returns the queues of some shared subscriptions in the order of their names.
func (m *Manager) queuesOf(tp protocol.TopicPartition, p Partition, lost <-chan struct{}, names []string) ([]*queue, error) {
	slices.Sort(names)
	queues := make([]*queue, len(names))
	for n, name := range names {
		m.serve(tp, name, p, lost, nil)
		queues[n] = m.queue(tp, name)
		if queues[n] == nil {
			return nil, errNotLeader(tp)
		}
	}
	return queues, nil
}

// mergeResults orders the results of several subscriptions by offset. It omits those of subscriptions that do not
// select a message, or no message could be cancelled without an error on a topic whose subscriptions divide its keys.
func mergeResults(results [][]messageResult) *wire.MessageStatuses {
	out := &wire.MessageStatuses{Statuses: make([]wire.MessageStatus, 0, len(results)*len(results[0]))}
	for n := range results[0] {
		selected := slices.ContainsFunc(results, func(of []messageResult) bool { return !of[n].unselected })
		for _, of := range results {
			if !selected || !of[n].unselected {
				out.Statuses = append(out.Statuses, of[n].MessageStatus)
			}
		}
	}
	return out
}

// listChanges lists the cancelled and rescheduled messages of the committed state.
func (q *queue) listChanges(from protocol.Offset) (*wire.MessageStatuses, error) {
	st, ok := q.p.Queue(q.s.key.name)
	if !ok {
		return nil, q.errInterrupted()
	}
	out := &wire.MessageStatuses{}
	for o := range st.CancelledOrRescheduled(from) {
		s := wire.MessageStatus{Offset: o, Subscription: q.s.key.name, State: wire.MessageCancelled}
		if at, _ := st.Rescheduled(o); !st.Cancelled(o) {
			s.State, s.DeliverAt = wire.MessageScheduled, uint64(q.m.clocks().ToWall(at))
		}
		out.Statuses = append(out.Statuses, s)
		if len(out.Statuses) == wire.MaxMessageStatuses {
			break
		}
	}
	return out, nil
}

func (q *queue) errInterrupted() error {
	return protocol.Errorf(protocol.CodeUnavailable, "the request was interrupted on partition %s: try again", q.tp)
}

// serveMessages serves as many of the offsets as suit one iteration of the event loop.
func (q *queue) serveMessages(ctx context.Context, r messageRequest, offsets []protocol.Offset) ([]messageResult, error) {
	var done []messageResult
	readable := true
	committed := q.call(ctx, func() {
		budget, now := q.newBudget(), q.m.steadyMillis()
		for _, o := range offsets {
			if r.Action == wire.ActionCancel && q.blockingFlow(o) != nil || !budget.spend() {
				break
			}
			s := messageResult{MessageStatus: wire.MessageStatus{Subscription: q.s.key.name, Offset: o}}
			readable = q.serveMessage(r, &s, now)
			if !readable {
				break
			}
			done = append(done, s)
		}
	})
	if committed && readable {
		return done, nil
	}
	return nil, cmp.Or(context.Cause(ctx), q.errInterrupted())
}

// call runs f in the event loop, and reports whether its changes were committed before ctx ended. If they were not, f
// may still be running.
func (q *queue) call(ctx context.Context, f func()) bool {
	committed := make(chan bool, 1)
	queued := q.submit(func() {
		if q.st == nil || ctx.Err() != nil { // the queue is closing, or the caller has given up
			committed <- false
			return
		}
		f()
		q.flush = true
		q.callbacks = append(q.callbacks, func(ok bool) { committed <- ok })
	})
	if !queued {
		return false
	}
	select {
	case ok := <-committed:
		return ok
	case <-ctx.Done():
		return false
	}
}

// serveMessage serves a request for the message of s. It reports false if the log cannot be read.
func (q *queue) serveMessage(r messageRequest, s *messageResult, now int64) bool {
	var record *batch.Record
	var appendedAt int64
	if start, end := q.p.Bounds(); start <= s.Offset && s.Offset < end {
		p, ok := q.readBatch(s.Offset)
		if !ok {
			return false
		}
		record, appendedAt = p.record(s.Offset), p.header.AppendTime
	}
	needsNoPublisher := r.allow == nil || r.Action == wire.ActionCancel
	switch {
	case record == nil && q.st.Cancelled(s.Offset) && needsNoPublisher:
		// The publisher is unknown without the record, so any publisher may repeat the request, which changes nothing.
		s.State = wire.MessageCancelled
		if r.Action == wire.ActionReschedule {
			s.refuse(protocol.CodeTooLate, "the message has already ended")
		}
		return true
	case q.p.Gaps().Skip(s.Offset) != s.Offset:
		s.refuse(protocol.CodeMessageNotFound, "a recovery of the cluster has lost the message, or it never existed")
		return true
	case record == nil:
		s.refuse(protocol.CodeMessageNotFound, "retention has removed the message, or it never existed")
		return true
	case r.allow != nil && !r.allow(record):
		s.refuse(protocol.CodeForbidden, notPublisher)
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
	case r.Action == wire.ActionLookUp, r.Action == wire.ActionCancel && s.State == wire.MessageCancelled:
	case s.State == wire.MessageLeased && r.Action == wire.ActionReschedule && q.rescheduledTo(s.Offset, int64(r.DeliverAt)):
		// An earlier attempt of this request has made the message due.
	case s.State == wire.MessageLeased:
		s.refuse(protocol.CodeTooLate, "a worker holds the message")
	case !s.State.Pending():
		s.refuse(protocol.CodeTooLate, "the message has already ended")
	case r.Action == wire.ActionReschedule && q.outlastsRetention(int64(r.DeliverAt), appendedAt):
		s.refuse(protocol.CodeInvalidRequest, "the topic's retention counts from the publish, and may remove the message before that time: "+
			"raise the retention, or cancel the message and publish it again")
	case r.Action == wire.ActionReschedule:
		q.reschedule(s, int64(r.DeliverAt), now)
		q.describe(s, record, now)
	default:
		i, ok := q.findWaiting(s.Offset)
		if !ok {
			return false
		}
		if i != nil {
			failpoint.Hit("jobCancelled")
			q.finish(i, state.Cancelled, "")
		}
		q.describe(s, record, now)
	}
	return true
}

// describe fills in the status of a message from its record and the state.
func (q *queue) describe(s *messageResult, r *batch.Record, now int64) {
	a, published := attr.Parse(r.Headers), attr.ParseSteady(r.Headers).DeliverAt
	j, open := q.st.Job(s.Offset)
	due := max(published, j.At)
	if at, rescheduled := q.st.Rescheduled(s.Offset); rescheduled {
		due = max(at, j.At)
	}
	if due != published {
		a.DeliverAt = q.m.clocks().ToWall(due)
	}
	_, parked := q.st.Parked(string(r.Key))
	switch {
	case q.st.Cancelled(s.Offset):
		s.State = wire.MessageCancelled
	case !open && !q.selects(r):
		s.State, s.unselected = wire.MessageFinished, true
	case q.st.Final(s.Offset) || j.Outcome != 0:
		s.State = wire.MessageFinished
	case j.Lease != 0:
		s.State = wire.MessageLeased
	case due > now && open:
		s.State = wire.MessageDelayed
	case due > now:
		s.State = wire.MessageScheduled
	case parked && r.Key != nil:
		s.State = wire.MessageParked
	default:
		s.State = wire.MessageReady
	}
	s.DeliverAt, s.ExpiresAt, s.Priority, s.Attempts = 0, 0, 0, 0
	if s.State.Pending() {
		s.DeliverAt, s.ExpiresAt, s.Priority, s.Attempts = uint64(a.DeliverAt), uint64(a.ExpiresAt), a.Priority, j.Attempts
	}
}

// outlastsRetention reports whether retention may remove a record while it waits for a time in the future.
func (q *queue) outlastsRetention(due, appendedAt int64) bool {
	if q.m.cfg.RetentionMillis == nil || due <= q.m.clocks().Wall {
		return false
	}
	return attr.CheckDelay(due-appendedAt, q.m.cfg.RetentionMillis(q.tp.Topic)) != nil
}

// rescheduledTo reports whether the last reschedule of an unfinished message was to a time.
func (q *queue) rescheduledTo(o protocol.Offset, at int64) bool {
	previous, known := q.st.Rescheduled(o)
	return known && previous == q.m.clocks().ToSteady(at)
}

// reschedule replaces the delivery time of a waiting message, or notes in s why it cannot.
func (q *queue) reschedule(s *messageResult, given, now int64) {
	o, at := s.Offset, q.m.clocks().ToSteady(given)
	n, _ := q.st.RescheduledMessages()
	previous, known := q.st.Rescheduled(o)
	switch err := (attr.Attributes{DeliverAt: given, ExpiresAt: int64(s.ExpiresAt)}).Check(); {
	case err != nil:
		s.refuse(protocol.CodeInvalidRequest, wire.ErrorFrom(err).Message)
		return
	case known && previous == at && int64(s.DeliverAt) == given:
		return
	case !known && n >= state.MaxRescheduled:
		s.refuse(protocol.CodeLimitExceeded,
			fmt.Sprintf("%d rescheduled messages are waiting on the partition, which is the limit: cancel the message and publish it again", n))
		return
	}
	failpoint.Hit("jobRescheduled")
	q.addChange(state.Change{Kind: state.Reschedule, From: o, Count: 1, At: at})
	q.scheduled.set(o, at > now)
	q.garbage++
	if _, tried := q.st.Job(o); !tried && q.items[o] == nil && len(q.retries.heads) > 0 {
		q.readItem(o) // it may have been deferred as the head of its key
	}
	switch i := q.items[o]; {
	case i == nil:
		q.timers.add(timer{at: at, offset: o})
	case i.attempts == 0: // like any message that is not due, it blocks no other message of its key
		q.dequeue(i)
		q.forget(i)
		q.timers.add(timer{at: at, offset: o})
	default:
		i = q.ready.replace(i)
		q.items[o], i.due, i.deliverAt = i, at, at
		q.schedule(i, now)
	}
}
