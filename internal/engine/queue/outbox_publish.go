package queue

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/internal/xslices"
	"github.com/trunkline/trunkline/protocol"
)

// Publisher appends to partitions that any broker leads.
type Publisher interface {
	// Find returns a partition of a topic by its name, CodeTopicNotFound if there is none, and CodeInvalidRequest if it is compacted.
	Find(topic string, hint uint64) (protocol.TopicPartition, error)
	// Open makes an epoch of a producer known and returns the sequence it goes on with. Earlier epochs are refused from then on.
	Open(context.Context, protocol.TopicPartition, protocol.ProducerID, protocol.ProducerEpoch) (protocol.Sequence, error)
	// Append appends a batch, and tries until it is committed or ctx ends.
	Append(ctx context.Context, to protocol.TopicPartition, batch []byte) error
}

const (
	// maxOutboxRecords and maxOutboxBytes bound one batch of outputs.
	maxOutboxRecords = 1000
	maxOutboxBytes   = 512 << 10
	// publishBackoff is the wait before retrying outputs that could not be published.
	publishBackoff = time.Second
	// producerOpenTimeout is how long a destination may lack a leader before other outboxes go first.
	producerOpenTimeout = 5 * time.Second
)

// startPublish starts a goroutine that publishes pending outputs, unless one is running.
func (q *queue) startPublish() {
	m := &q.outboxes
	if m.busy || q.m.cfg.Publisher == nil || len(m.unrouted)+len(m.ready) == 0 && q.st.InFlight.Kind == 0 {
		return
	}
	by, ok := q.producer()
	if !ok {
		return
	}
	q.fillOutboxes()
	ctx := m.ctx                         // the queue may be over when the goroutine begins
	if f := q.st.InFlight; f.Kind != 0 { // from the previous leader, or from before a reload
		m.busy = true
		of := q.outboxEntries(f.Offsets)
		q.m.wg.Go(func() { q.resumeBatch(ctx, by, f, of) })
		return
	}
	if box, a := q.nextOutbox(); box != nil {
		m.busy = true
		q.m.wg.Go(func() { q.publishNext(ctx, by, box, a) })
	}
}

// outboxEntry is a message and how it ended.
type outboxEntry struct {
	offset protocol.Offset
	state.Job
	reason string
}

func (q *queue) outboxEntry(o protocol.Offset) outboxEntry {
	j, _ := q.st.Job(o)
	return outboxEntry{o, j, q.st.Reason(o)}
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
func (q *queue) publishNext(ctx context.Context, by producer, box *outbox, a *admission) {
	if len(a.dropped) > 0 {
		q.discard(ctx, a.route, a.dropped, "refused", "their publisher may not use it any more")
		return
	}
	name, partition := a.to, uint64(q.tp.Partition)
	if a.kind == state.Forward {
		name, partition = q.destination(a.to)
	}
	to, err := q.m.cfg.Publisher.Find(name, partition)
	why := "it does not exist"
	if a.kind == state.Receipt && errors.Is(err, &protocol.Error{Code: protocol.CodeInvalidRequest}) {
		err, why = protocol.ErrTopicNotFound, "it is compacted"
	}
	if err == nil && a.kind == state.Receipt && q.m.cfg.AcceptsReceipts != nil && !q.m.cfg.AcceptsReceipts(name) {
		err, why = protocol.ErrTopicNotFound, "the identity "+protocol.Receipts+" may not publish to it"
	}
	if errors.Is(err, protocol.ErrTopicNotFound) && (a.kind == state.Receipt || name == "") {
		// The publisher named a topic that there is not, or the policy names none any more. Messages must not wait for that.
		q.discard(ctx, a.route, a.entries, "no_topic", why)
		return
	}
	f := state.OutboxBatch{Kind: a.kind, To: to, Offsets: offsetsOf(a.entries)}
	if err == nil {
		openCtx, cancel := context.WithTimeout(ctx, producerOpenTimeout)
		f.Sequence, err = q.m.cfg.Publisher.Open(openCtx, to, by.id, by.epoch)
		cancel()
	}
	var raw []byte
	var n int
	if err == nil {
		raw, n, err = q.buildBatch(by, &f, a.entries, a.maxBytes)
	}
	if err != nil {
		q.retryOutbox(ctx, box, err)
		return
	}
	f.Offsets = f.Offsets[:n]
	a.charge(n, len(raw))
	if q.commit(ctx, []state.Change{{Kind: state.BeginPublish, Batch: f}}, func() { q.setRouteError(box.route, a.refused) }) {
		q.sendBatch(ctx, by, f, raw, box)
	}
}

// discard ends messages without writing their records. result is the label in the metric, and why says what is wrong with the topic.
func (q *queue) discard(ctx context.Context, r route, of []outboxEntry, result, why string) {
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
	q.completeBatch(ctx, f, state.Change{Kind: state.BeginPublish, Batch: f}, state.Change{Kind: state.EndPublish})
}

// resumeBatch continues with a batch in flight that may or may not have arrived.
func (q *queue) resumeBatch(ctx context.Context, by producer, f state.OutboxBatch, of []outboxEntry) {
	next, err := q.m.cfg.Publisher.Open(ctx, f.To, by.id, by.epoch)
	f.Sequence = injectNewSequence(f.Sequence, next)
	switch {
	case errors.Is(err, protocol.ErrTopicNotFound): // it was deleted: the outputs go to the one that has the name now
		q.abandonBatch(ctx)
		return
	case err != nil:
		q.retryBatch(ctx, err)
		return
	case next >= f.Sequence+protocol.Sequence(len(f.Offsets)):
		q.completeBatch(ctx, f, state.Change{Kind: state.EndPublish})
		return
	case next != f.Sequence:
		q.m.cfg.Log.Warn("dead letters or receipts may arrive twice: their topic has forgotten who sent them", "partition", q.tp,
			"subscription", q.s.key.name, "letters", len(f.Offsets))
		f.Sequence = next
		if !q.commit(ctx, []state.Change{{Kind: state.BeginPublish, Batch: f}}, nil) {
			return
		}
	}
	// What this leadership has sent may still arrive, so nothing else can have its sequence.
	if sent := q.lastSent.Load(); sent != nil && sent.producer == by && sent.To == f.To && sent.Sequence == f.Sequence {
		q.sendBatch(ctx, by, f, sent.raw, nil)
		return
	}
	raw, n, err := q.buildBatch(by, &f, of, protocol.MaxBatchBytesLimit)
	if errors.Is(err, errRemoved) { // it cannot arrive any more: the leaders before are fenced
		q.abandonBatch(ctx)
		return
	}
	if err == nil && n < len(of) {
		err = protocol.Errorf(protocol.CodeBatchTooLarge, "dead letters or receipts that the previous leader began to send exceed this broker's limits.max_batch")
	}
	if err != nil {
		q.retryBatch(ctx, err)
		return
	}
	q.sendBatch(ctx, by, f, raw, nil)
}

// abandonBatch gives up a batch in flight that will never arrive. Its outputs become pending again.
func (q *queue) abandonBatch(ctx context.Context) {
	q.commit(ctx, []state.Change{{Kind: state.BeginPublish}}, func() {
		q.outboxes.busy = false
		q.setRouteError(route{}, nil)
		q.lastSent.Store(nil)
	})
}

// sentBatch is the batch in flight with its encoding.
type sentBatch struct {
	state.OutboxBatch
	producer producer
	raw      []byte
}

// sendBatch sends a batch that the state records as in flight. box is its outbox, or nil if the batch is resumed.
//
// A destination may stay full for days, so a batch that it refuses gives way to the other outboxes. That is safe only
// after the first attempt, because a copy from an earlier one could still arrive and take the sequence.
func (q *queue) sendBatch(ctx context.Context, by producer, f state.OutboxBatch, raw []byte, box *outbox) {
	first := q.lastSent.Swap(&sentBatch{f, by, raw}) == nil
	switch err := q.m.cfg.Publisher.Append(ctx, f.To, raw); {
	case err == nil:
		q.m.metrics.outputs.WithLabelValues("sent").Add(float64(len(f.Offsets)))
		q.completeBatch(ctx, f, state.Change{Kind: state.EndPublish})
	case !first || !state.IsFull(err) || errors.Is(err, state.ErrEarlierAttempt):
		q.retryBatch(ctx, err)
	case box == nil:
		q.abandonBatch(ctx)
	case q.commit(ctx, []state.Change{{Kind: state.BeginPublish}}, func() { q.lastSent.Store(nil) }):
		q.retryOutbox(ctx, box, err)
	}
}

// completeBatch commits changes, which record that a batch has arrived, and drops the messages that have no outputs
// left.
func (q *queue) completeBatch(ctx context.Context, f state.OutboxBatch, changes ...state.Change) {
	q.commit(ctx, changes, func() {
		q.fillOutboxes() // or a message could be in unrouted twice
		for _, o := range f.Offsets {
			if i := q.items[o]; i != nil && i.state == statePublishing && i.outputs&f.Kind != 0 {
				if i.outputs &^= f.Kind; i.outputs == 0 {
					q.removeItem(i)
				} else {
					q.outboxes.unrouted = append(q.outboxes.unrouted, i)
				}
			}
		}
		q.outboxes.busy = false
		q.setRouteError(route{}, nil)
		q.lastSent.Store(nil)
	})
}

// retryOutbox retries an outbox after a backoff. The other outboxes continue meanwhile.
func (q *queue) retryOutbox(ctx context.Context, box *outbox, err error) {
	q.submit(func() {
		if ctx.Err() != nil {
			return
		}
		q.reportDelay(err)
		q.setRouteError(box.route, err)
		q.outboxes.busy = false
		q.outboxes.ready = slices.DeleteFunc(q.outboxes.ready, func(b *outbox) bool { return b == box })
		q.pauseOutbox(box, publishBackoff)
	})
}

// retryBatch retries the batch in flight after a backoff. Nothing else can be sent before it.
func (q *queue) retryBatch(ctx context.Context, err error) {
	q.submit(func() {
		if ctx.Err() == nil {
			q.reportDelay(err)
			q.setRouteError(route{}, err)
		}
	})
	if !wait.For(ctx, publishBackoff) {
		return
	}
	q.submit(func() {
		if ctx.Err() == nil {
			q.outboxes.busy = false
		}
	})
}

// commit applies changes and calls then in the event loop, and waits for the commit. It returns false if the queue has
// reloaded, in which case the queue resumes publishing by itself.
func (q *queue) commit(ctx context.Context, changes []state.Change, then func()) bool {
	return q.call(ctx, func() {
		for _, c := range changes {
			q.addChange(c)
		}
		if then != nil {
			then()
		}
	})
}
