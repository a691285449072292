package queue

import (
	"context"
	"slices"

	"github.com/trunkline/trunkline/internal/engine/history"
	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/attr"
)

// eventLog collects what a step does to its jobs, for the partition's history. The events are committed with the step,
// so a trace never reports an outcome that a new leader could undo.
type eventLog struct {
	history.Builder
	enabled bool
}

// beginEvents dates the changes that follow.
func (q *queue) beginEvents() {
	q.st.Now = q.m.cfg.Now().UnixMilli()
	// An MQTT group only passes messages on, and no trace shows it.
	q.events.enabled = q.events.enabled || !protocol.IsGroupQueue(q.s.key.name) && q.m.cfg.KeepsHistory()
}

func (q *queue) record(e *history.Event) {
	if q.events.enabled {
		e.At = q.st.Now
		q.events.Add(q.s.key.name, e)
	}
}

// recordEnd records an outcome. It includes the key, because retention may remove the record at once.
func (q *queue) recordEnd(i *item, outcome state.Outcome, outputs state.Outputs, text string) {
	e := history.Event{Kind: history.Kind(outcome), Offset: i.offset, Attempts: i.attempts, AppendedAt: i.appendedAt, Reason: text}
	if j, tried := q.st.Job(i.offset); tried {
		e.Attempts = j.Attempts
	}
	if outputs&state.Forward != 0 { // The text is the destination.
		e.Kind, e.Reason = history.Forwarded, ""
	}
	if i.keyed {
		e.KeyHash = history.HashKey(i.key)
	}
	q.record(&e)
}

func (q *queue) recordFailure(i *item, reason string) {
	if reason != "" {
		q.record(&history.Event{Kind: history.Failed, Offset: i.offset, Attempts: i.attempts, Reason: reason})
	}
}

// recordCopies records where the dead letters or forwards of a batch have arrived.
func (q *queue) recordCopies(t *transfer, f state.OutboxBatch) {
	if t.arrivedAt == nil || f.Kind == state.Receipt {
		return
	}
	for n, o := range f.Offsets {
		to := attr.Position{Topic: f.To.Topic, Partition: f.To.Partition, Offset: *t.arrivedAt + protocol.Offset(n)}
		q.record(&history.Event{Kind: history.Copied, Offset: o, To: to})
	}
}

// locateBatch finds out where a batch has arrived whose answer was lost, by repeating it. A failure only leaves the
// traces of its messages without their next step.
func (q *queue) locateBatch(ctx context.Context, t *transfer, f state.OutboxBatch, of []outboxEntry) {
	if f.Kind == state.Receipt || !q.m.cfg.KeepsHistory() {
		return
	}
	raw, n, err := q.buildBatch(t.by, &f, of, q.m.cfg.MaxBatchBytes)
	if err != nil || n < len(of) {
		return
	}
	if first, err := q.m.cfg.Publisher.Publish(ctx, f.To, raw); err == nil {
		t.arrivedAt = &first
	}
}

// recallFailures gives the reason of its last failure to each job that has ended without one of its own while it waited
// for a retry.
func (q *queue) recallFailures(of []outboxEntry) error {
	lacking := map[protocol.Offset]*outboxEntry{}
	var query history.Query
	for n := range of {
		if e := &of[n]; e.reason == "" && e.Attempts > 0 && e.Outcome != state.Done {
			lacking[e.offset], query.Offsets = e, append(query.Offsets, e.offset)
		}
	}
	if len(lacking) == 0 {
		return nil
	}
	slices.Sort(query.Offsets)
	return q.p.SearchHistory(&query, func(subscription string, e history.Event) bool {
		if subscription == q.s.key.name && e.Kind == history.Failed {
			lacking[e.Offset].reason = e.Reason
		}
		return true
	})
}
