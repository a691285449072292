package queue

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/internal/failpoint"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/internal/xslices"
	"github.com/trunkline/trunkline/protocol"
)

// Publisher appends to partitions that any broker leads.
type Publisher interface {
	// Find returns a partition of the named topic. It fails with CodeTopicNotFound if there is no such topic, and with
	// CodeInvalidRequest if the topic is compacted.
	Find(topic string, hint uint64) (protocol.TopicPartition, error)
	// Open announces an epoch of a producer and returns its next sequence. Earlier epochs are refused from then on.
	Open(context.Context, protocol.TopicPartition, protocol.ProducerID, protocol.ProducerEpoch) (protocol.Sequence, error)
	// Publish appends a batch, and tries until it is committed or ctx ends. It returns the offset of the first record,
	// also for a batch that had arrived before.
	Publish(ctx context.Context, to protocol.TopicPartition, batch []byte) (protocol.Offset, error)
}

const (
	// maxOutboxRecords and maxOutboxBytes bound one batch of outputs.
	maxOutboxRecords = 1000
	maxOutboxBytes   = 512 << 10
	// publishBackoff is the wait before retrying outputs that could not be published.
	publishBackoff = time.Second
	// maxTransfers bounds the batches that a queue has in flight. One tenant's topics get at most half of them.
	maxTransfers = 8
	// producerOpenTimeout is how long a destination may lack a leader before its transfer gives way to another.
	producerOpenTimeout = 5 * time.Second
)

// transfer is a goroutine that publishes one batch.
type transfer struct {
	by     producer
	box    *outbox                 // nil if the batch is resumed
	to     protocol.TopicPartition // zero if the outputs are dropped
	tenant string                  // of that topic

	arrivedAt *protocol.Offset // of the batch's first record in that partition, once it is known
}

// startPublish starts the transfers that can run now. A topic has one at a time.
func (q *queue) startPublish() {
	o := &q.outboxes
	q.fillOutboxes()
	if !o.changed || q.m.cfg.Publisher == nil {
		return
	}
	by, ok := q.producer()
	if !ok {
		return
	}
	o.changed = false
	ctx := o.ctx // the queue may be over when a goroutine begins
	for _, f := range q.st.Batches() {
		if o.transfers[f.To.Topic] == nil { // it is from the previous leader, from before a reload, or has failed
			t, of := &transfer{by: by, to: f.To, tenant: q.m.cfg.Account("", q.m.cfg.TopicName(f.To.Topic))}, q.outboxEntries(f.Offsets)
			o.transfers[f.To.Topic] = t
			q.m.wg.Go(func() { q.resumeBatch(ctx, t, f, of) })
		}
	}
	o.ready = slices.DeleteFunc(o.ready, func(box *outbox) bool {
		return len(o.transfers) < maxTransfers && !q.inFlight(box.route) && q.startTransfer(ctx, &transfer{by: by, box: box})
	})
}

// inFlight reports whether a batch in flight has outputs of a route, which may lead to another topic by now.
func (q *queue) inFlight(r route) bool {
	return slices.ContainsFunc(q.st.Batches(), func(f state.OutboxBatch) bool {
		for _, o := range f.Offsets {
			if i := q.items[o]; i != nil && i.state == statePublishing {
				return q.routeOf(i) == r
			}
		}
		return false
	})
}

// startTransfer gives an outbox its turn. It reports false if the outbox must wait for another transfer to end.
func (q *queue) startTransfer(ctx context.Context, t *transfer) bool {
	o := &q.outboxes
	name, partition := q.topicOf(t.box.route)
	to, unusable, err := q.findDestination(t.box.kind, name, partition)
	needsTopic := q.leadsToDefault(t.box.route) && errors.Is(err, protocol.ErrTopicNotFound)
	t.to, t.tenant = to, q.m.cfg.Account("", name)
	if !o.hasRoomFor(t) {
		return false
	}
	a := q.nextBatch(t.box)
	if a == nil {
		return true
	}
	o.transfers[to.Topic] = t
	q.m.wg.Go(func() {
		switch {
		case len(a.dropped) > 0:
			q.discard(ctx, t, a.dropped, "refused", a.dropReason)
		case needsTopic:
			q.createDefaultTopic(ctx, t)
		case unusable != "":
			q.discard(ctx, t, a.entries, "no_topic", unusable)
		case err != nil:
			q.retryOutbox(ctx, t, err)
		default:
			q.publishNext(ctx, t, a)
		}
	})
	return true
}

func (o *outboxSet) hasRoomFor(t *transfer) bool {
	ofTenant := 0
	for _, other := range o.transfers {
		if other.tenant == t.tenant {
			ofTenant++
		}
	}
	return o.transfers[t.to.Topic] == nil && ofTenant < maxTransfers/2
}

// endTransfer makes room for the next transfer. The outbox takes its next turn after the others.
func (o *outboxSet) endTransfer(t *transfer) {
	delete(o.transfers, t.to.Topic)
	o.changed = true
	if t.box != nil {
		o.ready = append(o.ready, t.box)
	}
}

// topicOf returns the topic of a route, and the number from which its partition is chosen.
func (q *queue) topicOf(r route) (name string, partition uint64) {
	switch r.kind {
	case state.DeadLetter:
		r.to = q.deadLetterTopic(r)
	case state.Forward:
		return q.destination(r.to)
	}
	return r.to, uint64(q.tp.Partition)
}

// findDestination returns the partition for outputs. If they are to be dropped, unusable says what is wrong with the
// topic: messages must not wait for one that can never take them, or that the policy no longer names.
func (q *queue) findDestination(kind state.Outputs, name string, partition uint64) (to protocol.TopicPartition, unusable string, err error) {
	found, err := q.m.cfg.Publisher.Find(name, partition)
	switch {
	case kind == state.Receipt && errors.Is(err, &protocol.Error{Code: protocol.CodeInvalidRequest}):
		return to, "it is compacted", nil
	case errors.Is(err, protocol.ErrTopicNotFound) && !protocol.ValidName(name):
		return to, "it does not exist", err
	}
	return found, "", err
}

// outboxEntry is a message and how it ended.
type outboxEntry struct {
	offset protocol.Offset
	state.Job
	reason   string
	replayed bool
}

func (q *queue) outboxEntry(o protocol.Offset) outboxEntry {
	j, _ := q.st.Job(o)
	return outboxEntry{o, j, q.st.Reason(o), q.st.Replayed(o)}
}

func (q *queue) outboxEntries(offsets []protocol.Offset) []outboxEntry {
	return xslices.Map(offsets, func(o protocol.Offset) outboxEntry { return q.outboxEntry(o) })
}

func offsetsOf(all []outboxEntry) []protocol.Offset {
	offsets := make([]protocol.Offset, len(all))
	for n := range all {
		offsets[n] = all[n].offset
	}
	return offsets
}

// producer is the identity under which a queue publishes all its outputs. Its epoch is the leader epoch.
type producer struct {
	id    protocol.ProducerID
	epoch protocol.ProducerEpoch
}

// producer returns the producer of this leadership. ok is false if the leadership has ended.
func (q *queue) producer() (by producer, ok bool) {
	epoch, lost, leads := q.p.Leading()
	activation := cmp.Or(q.st.FirstActivation, q.outboxes.activation)
	id := protocol.InternalProducer(fmt.Sprintf("queue/%s/%s/%d", q.tp, q.s.key.name, activation))
	return producer{id, protocol.ProducerEpoch(epoch)}, leads && lost == q.lost
}

// publishNext publishes the next batch of an outbox.
func (q *queue) publishNext(ctx context.Context, t *transfer, a *admission) {
	openCtx, cancel := context.WithTimeout(ctx, producerOpenTimeout)
	next, err := q.m.cfg.Publisher.Open(openCtx, t.to, t.by.id, t.by.epoch)
	cancel()
	f := state.OutboxBatch{Kind: a.kind, To: t.to, Sequence: next, Offsets: offsetsOf(a.entries)}
	var raw []byte
	var n int
	if err == nil {
		raw, n, err = q.buildBatch(t.by, &f, a.entries, a.maxBytes)
	}
	if err != nil {
		q.retryOutbox(ctx, t, err)
		return
	}
	f.Offsets = f.Offsets[:n]
	a.charge(n, len(raw))
	if q.commit(ctx, t, []state.Change{{Kind: state.BeginPublish, Batch: f}}, func() { q.setRouteError(t.box.route, a.refused) }) {
		q.sendBatch(ctx, t, f, raw)
	}
}

// discard ends messages without publishing their outputs. result is the label in the metric, and why says what is wrong
// with the topic.
func (q *queue) discard(ctx context.Context, t *transfer, of []outboxEntry, result, why string) {
	r := t.box.route
	q.m.metrics.outputs.WithLabelValues(result).Add(float64(len(of)))
	if r.kind == state.Receipt {
		q.m.droppedLog.Do(func() {
			q.m.cfg.Log.Warn("receipts are dropped", "to", r.to, "reason", why, "partition", q.tp, "subscription", q.s.key.name)
		})
		if report := q.m.cfg.OnReceiptsDropped; report != nil {
			report(q.tp, q.s.key.name, len(of), fmt.Sprintf("topic %.255q: %s", r.to, why))
		}
	}
	f := state.OutboxBatch{Kind: r.kind, Offsets: offsetsOf(of)}
	q.completeBatch(ctx, t, f, state.Change{Kind: state.BeginPublish, Batch: f}, state.Change{Kind: state.EndPublish})
}

// resumeBatch continues with a batch in flight that may or may not have arrived.
func (q *queue) resumeBatch(ctx context.Context, t *transfer, f state.OutboxBatch, of []outboxEntry) {
	failpoint.Hit("outboxBatchResumed")
	next, err := q.m.cfg.Publisher.Open(ctx, f.To, t.by.id, t.by.epoch)
	f.Sequence = injectNewSequence(f.Sequence, next)
	switch {
	// The topic was deleted, so the outputs go to the topic that has its name now.
	case errors.Is(err, protocol.ErrTopicNotFound):
		q.abandonBatch(ctx, t)
		return
	case err != nil:
		q.retryBatch(ctx, t, err)
		return
	case next >= f.Sequence+protocol.Sequence(len(f.Offsets)):
		q.locateBatch(ctx, t, f, of)
		q.completeBatch(ctx, t, f, state.Change{Kind: state.EndPublish})
		return
	case next != f.Sequence:
		q.m.cfg.Log.Warn("dead letters or receipts may arrive twice: their topic has forgotten who sent them", "partition", q.tp,
			"subscription", q.s.key.name, "letters", len(f.Offsets))
		f.Sequence = next
		if !q.commit(ctx, t, []state.Change{{Kind: state.BeginPublish, Batch: f}}, nil) {
			return
		}
	}
	// What this leadership has sent may still arrive, so nothing else can have its sequence.
	last, _ := q.lastSent.Load(f.To)
	if sent, ok := last.(*sentBatch); ok && sent.producer == t.by && sent.Sequence == f.Sequence {
		q.sendBatch(ctx, t, f, sent.raw)
		return
	}
	raw, n, err := q.buildBatch(t.by, &f, of, q.m.cfg.MaxBatchBytes)
	// The previous leader may have had a higher limit, or an earlier release with fewer headers.
	tooLarge := err == nil && n < len(of)
	if errors.Is(err, errRemoved) || tooLarge { // the batch cannot arrive any more, because earlier leaders are fenced
		q.abandonBatch(ctx, t)
		return
	}
	if err != nil {
		q.retryBatch(ctx, t, err)
		return
	}
	q.sendBatch(ctx, t, f, raw)
}

// abandonBatch gives up a batch in flight that will never arrive. Its outputs become pending again.
func (q *queue) abandonBatch(ctx context.Context, t *transfer) {
	q.commit(ctx, t, []state.Change{{Kind: state.BeginPublish}}, func() { q.endBatch(t) })
}

// endBatch ends a transfer whose batch is no longer in flight.
func (q *queue) endBatch(t *transfer) {
	q.outboxes.endTransfer(t)
	q.setRouteError(t.errorRoute(), nil)
	q.lastSent.Delete(t.to)
}

// errorRoute returns the route under which the errors of the batch in flight are recorded.
func (t *transfer) errorRoute() route { return route{to: t.to.String()} }

// sentBatch is the batch in flight with its encoding.
type sentBatch struct {
	state.OutboxBatch
	producer producer
	raw      []byte
}

// sendBatch sends a batch that the state records as in flight.
//
// A destination may stay full for days, so a batch that it refuses gives way to the other outboxes. That is safe only
// after the first attempt, because a copy from an earlier one could still arrive and take the sequence.
func (q *queue) sendBatch(ctx context.Context, t *transfer, f state.OutboxBatch, raw []byte) {
	failpoint.Hit("beforeOutboxSend")
	_, repeated := q.lastSent.Swap(f.To, &sentBatch{f, t.by, raw})
	first, err := q.m.cfg.Publisher.Publish(ctx, f.To, raw)
	switch {
	case err == nil:
		t.arrivedAt = &first
		failpoint.Hit("afterOutboxSend")
		q.m.metrics.outputs.WithLabelValues("sent").Add(float64(len(f.Offsets)))
		q.completeBatch(ctx, t, f, state.Change{Kind: state.EndPublish})
	case repeated || !state.IsFull(err) || errors.Is(err, state.ErrEarlierAttempt):
		q.retryBatch(ctx, t, err)
	case t.box == nil:
		q.abandonBatch(ctx, t)
	case q.commit(ctx, t, []state.Change{{Kind: state.BeginPublish}}, func() { q.lastSent.Delete(f.To) }):
		q.retryOutbox(ctx, t, err)
	}
}

// completeBatch commits changes, which record that a batch has arrived, and drops the messages that have no outputs
// left.
func (q *queue) completeBatch(ctx context.Context, t *transfer, f state.OutboxBatch, changes ...state.Change) {
	q.commit(ctx, t, changes, func() {
		q.recordCopies(t, f)
		q.fillOutboxes() // or a message could be in unrouted twice
		for _, o := range f.Offsets {
			if i := q.items[o]; i != nil && i.state == statePublishing && i.outputs&f.Kind != 0 {
				i.outputs &^= f.Kind
				if i.outputs == 0 {
					q.removeItem(i)
				} else {
					q.dischargeOutput(i)
					q.addOutputs(i, i.outputs)
				}
			}
		}
		q.endBatch(t)
	})
}

// retryOutbox retries an outbox after a backoff. The other outboxes continue meanwhile.
func (q *queue) retryOutbox(ctx context.Context, t *transfer, err error) {
	q.submit(func() {
		if ctx.Err() != nil {
			return
		}
		q.reportDelay(err)
		q.setRouteError(t.box.route, err)
		q.outboxes.endTransfer(&transfer{to: t.to})
		q.pauseOutbox(t.box, publishBackoff)
	})
}

// retryBatch retries the batch in flight after a backoff. Nothing else can be sent to its topic before it.
func (q *queue) retryBatch(ctx context.Context, t *transfer, err error) {
	q.submit(func() {
		if ctx.Err() == nil {
			q.reportDelay(err)
			q.setRouteError(t.errorRoute(), err)
		}
	})
	if !wait.For(ctx, publishBackoff) {
		return
	}
	q.submit(func() {
		if ctx.Err() == nil {
			q.outboxes.endTransfer(t)
		}
	})
}

// commit applies changes and calls then in the event loop, and waits for the commit. It returns false if the queue has
// reloaded, in which case the queue resumes publishing by itself.
func (q *queue) commit(ctx context.Context, t *transfer, changes []state.Change, then func()) bool {
	return q.call(ctx, func() {
		if all := q.st.Batches(); len(all) > 0 && (q.st.InFlight.Kind == 0 || q.st.InFlight.To != t.to) {
			q.addChange(state.Change{Kind: state.SelectBatch, Batch: state.OutboxBatch{To: t.to}})
		}
		for _, c := range changes {
			q.addChange(c)
		}
		if then != nil {
			then()
		}
	})
}
