package queue

import (
	"hash/crc32"
	"slices"

	"github.com/trunkline/trunkline/internal/budget"
	"github.com/trunkline/trunkline/internal/engine/offsetset"
	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/internal/failpoint"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/attr"
)

const (
	// maxPendingOutputs bounds the receipts of one flow, and the dead letters of messages that retention ends.
	maxPendingOutputs = 10_000
	// maxPendingReceipts bounds the receipts of all flows of a queue, which must leave room for leases.
	maxPendingReceipts = state.MaxOpenJobs / 2
)

type flowKey struct {
	route
	identity string
}

// flow accounts for the pending outputs of one identity on one route.
//
// A verdict is never delayed, so a flow is bounded by not starting the jobs that would add to it. A message names its
// receipt topic, so only the messages of a congested flow of receipts are deferred. Any job may end in a dead letter or
// a forward, so a congested flow of those stops all grants.
type flow struct {
	route             route
	count, bytes      int
	progressAt        int64 // when it began or an output last left it, in monotonic ms
	ofBroker, ofQueue reservation

	// A flow stays congested until its count has fallen to resumeAt, so that messages are seldom deferred twice.
	congested bool
	resumeAt  int
	deferred  backlog       // messages that are ready, and have left memory
	expired   offsetset.Set // likewise, but they have expired
}

func (q *queue) flow(k flowKey) *flow {
	f := q.memory.flows[k]
	if f == nil {
		topic, _ := q.topicOf(k.route)
		h := budget.Holder{Account: q.m.cfg.Account(k.identity, topic), Target: 1 + uint64(crc32.ChecksumIEEE([]byte(topic)))}
		f = &flow{route: k.route, progressAt: q.m.monotonicMillis(), ofBroker: reservation{pool: q.m.cfg.Budgets.PendingOutputs, holder: h}}
		if k.kind == state.Receipt {
			f.ofQueue = reservation{pool: q.memory.receipts, holder: h}
		}
		q.memory.flows[k] = f
	}
	return f
}

// chargeOutput adds a message to the flow of its next output.
func (q *queue) chargeOutput(i *item) {
	r := q.routeOf(i)
	i.flow = q.flow(flowKey{r, q.principal(r, i)})
	q.countOutput(i, 1)
}

func (q *queue) dischargeOutput(i *item) {
	q.countOutput(i, -1)
	i.flow.progressAt = q.m.monotonicMillis()
	i.flow = nil
}

func (q *queue) countOutput(i *item, n int) {
	i.flow.count += n
	i.flow.bytes += n * (itemBytes + len(i.key))
	q.outboxes.pending += n
	q.memory.keyBytes -= n * len(i.key)
}

// full reports whether a flow that may have so many outputs is congested.
func (f *flow) full(most int) bool {
	if !f.congested || f.count <= f.resumeAt {
		f.resumeAt = f.count / 2
		f.congested = f.count >= most || !f.reserveNext()
	}
	return f.congested
}

// reserveNext reserves memory for one more output, and reports whether it could.
func (f *flow) reserveNext() bool {
	if !f.ofQueue.cover((f.count + 1) * itemBytes) {
		return false
	}
	return f.count < minPendingOutputs || f.ofBroker.cover(f.bytes+itemBytes)
}

// congestedReceipts returns the flow of a publisher's receipts for a topic if it is congested, or else nil.
func (q *queue) congestedReceipts(topic, publisher string) *flow {
	if topic != "" && q.outboxes.pending >= minPendingOutputs {
		if f := q.flow(flowKey{route{state.Receipt, topic}, publisher}); f.full(maxPendingOutputs) {
			return f
		}
	}
	return nil
}

// blockingFlow returns the congested flow that has no room for the receipt of a message, or nil if it may be ended now.
func (q *queue) blockingFlow(o protocol.Offset) *flow {
	if start, end := q.p.Bounds(); q.outboxes.pending < minPendingOutputs || o < start || o >= end {
		return nil
	}
	if j, _ := q.st.Job(o); j.Outcome != 0 || q.st.Final(o) {
		return nil
	}
	p, ok := q.readBatch(o)
	if !ok || p.record(o) == nil {
		return nil
	}
	headers := p.record(o).Headers
	return q.congestedReceipts(attr.Parse(headers).ReceiptTo, attr.PublisherOf(headers))
}

// failing reports whether the last attempt to publish on a route has failed.
func (q *queue) failing(r route) bool {
	return q.outboxes.errors[r] != nil || slices.ContainsFunc(q.st.Batches(), func(f state.OutboxBatch) bool {
		return q.outboxes.errors[(&transfer{to: f.To}).errorRoute()] != nil && q.m.cfg.TopicName(f.To.Topic) == r.to
	})
}

// hasRoomForDeadLetter is for the messages that end without a worker. They must not congest the flow, which would stop
// all grants, so they use only half of its room.
func (q *queue) hasRoomForDeadLetter() bool {
	f := q.memory.flows[flowKey{deadLetterRoute, q.policy.Author}]
	if f == nil || f.count < minPendingOutputs/2 {
		return true
	}
	return f.count < maxPendingOutputs && f.ofBroker.cover(2*f.bytes)
}

// deferReady takes a message that was about to be granted out of memory if its receipt has no room, and reports
// whether it has.
func (q *queue) deferReady(i *item) bool {
	f := q.congestedReceipts(i.receiptTo, i.publisher)
	if f == nil || i.hasExpiryState() || !q.unloadHead(i) {
		return false
	}
	f.deferred.add(i.priority, i.offset)
	return true
}

// expire ends a waiting message that has expired, or defers that until its receipt has room.
func (q *queue) expire(i *item) {
	failpoint.Hit("jobExpired")
	f := q.congestedReceipts(i.receiptTo, i.publisher)
	_, tried := q.st.Job(i.offset)
	switch {
	case f != nil && !tried: // it will never be delivered, so its key need not wait for it
		q.removeItem(i)
	case f == nil || !q.unloadHead(i):
		q.finish(i, state.Expired, "")
		return
	}
	f.expired.Add(i.offset)
}

// reviewFlows resumes deferred messages, adapts the reservations, and deletes the flows that are empty.
func (q *queue) reviewFlows() {
	exhausted := false
	for k, f := range q.memory.flows {
		waiting := f.deferred.priorities != 0 || !f.expired.Empty()
		if k.kind != state.Receipt {
			exhausted = f.full(state.MaxRetries) || exhausted // the state has its own limit
		} else if waiting && !f.full(maxPendingOutputs) {
			q.resumeDeferred(f)
		}
		f.ofBroker.resize(f.bytes)
		f.ofQueue.resize(f.count * itemBytes)
		if f.count == 0 && !waiting {
			delete(q.memory.flows, k)
		}
	}
	if exhausted != q.outboxes.exhausted {
		q.outboxes.exhausted = exhausted
		wait.Signal(q.wake)
	}
}

// resumeDeferred returns the oldest deferred messages to the queue, once it has loaded those that were returned before.
func (q *queue) resumeDeferred(f *flow) {
	move := func(from, to *offsetset.Set, resume func(protocol.Offset)) {
		oldest, _ := from.First()
		if first, ok := to.First(); ok && first < oldest {
			return
		}
		for n := 0; n < readAhead && !from.Empty(); n++ {
			o, _ := from.First()
			from.RemoveBelow(q.st.NextOpen(o + 1))
			resume(o)
			wait.Signal(q.wake)
		}
	}
	move(&f.expired, &q.expired, func(o protocol.Offset) { q.expired.Add(o) })
	for priority := range f.deferred.all {
		move(&f.deferred.byPriority[priority], &q.retries.due.byPriority[priority], func(o protocol.Offset) {
			q.retries.due.add(q.retryPriority(o), o)
		})
		f.deferred.update(priority)
	}
}
