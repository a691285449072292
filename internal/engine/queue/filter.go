package queue

import (
	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/attr"
	"github.com/trunkline/trunkline/protocol/batch"
	"github.com/trunkline/trunkline/protocol/keyfilter"
	"github.com/trunkline/trunkline/protocol/wire"
)

// A step that only passes over records waits until passDelay after the previous step, or until it has maxPassChanges
// changes. Otherwise every append would cost a step in each filtered subscription of the partition.
const (
	passDelay      = 1000 // ms
	maxPassChanges = 1024
)

// Filter selects the records of a subscription whose policy has a key pattern. A nil Filter selects all.
type Filter struct{ matcher keyfilter.Matcher[struct{}] }

func patternFilter(pattern string) wire.KeyFilter {
	return wire.KeyFilter{Kind: wire.FilterPattern, Text: []byte(pattern)}
}

// CheckPattern refuses a key pattern that a policy cannot have.
func CheckPattern(pattern string) error {
	if len(pattern) > protocol.MaxPolicyPatternBytes {
		return protocol.Errorf(protocol.CodeInvalidRequest, "the key pattern of a shared subscription has %d bytes, but at most %d are allowed",
			len(pattern), protocol.MaxPolicyPatternBytes)
	}
	return keyfilter.Validate(patternFilter(pattern))
}

// NewFilter returns the filter of a valid pattern, or nil if the pattern is empty.
func NewFilter(pattern string) *Filter {
	if pattern == "" {
		return nil
	}
	f := new(Filter)
	f.matcher.Add(struct{}{}, patternFilter(pattern))
	return f
}

// Selects reports whether a record belongs to the subscription.
func (f *Filter) Selects(r *batch.Record) bool { return f == nil || f.matcher.Matches(r) }

// selects reports whether a record matches the policy's key pattern, and was not resent to another subscription.
func (q *queue) selects(r *batch.Record) bool {
	return q.filter.Selects(r) && attr.IsFor(r.Headers, q.s.key.name)
}

// passUnselected makes a record final if the queue does not select it, and reports whether it has. A message that was
// granted under an earlier policy stays, because a worker may hold it.
func (q *queue) passUnselected(o protocol.Offset, r *batch.Record) bool {
	if q.selects(r) {
		return false
	}
	// No worker has ever received a record that was resent to another subscription, so any grant of it is a pregrant.
	if j, granted := q.st.Job(o); granted && !attr.IsFor(r.Headers, q.s.key.name) && j.Outcome == 0 {
		if q.isPregranted(o) {
			q.trimPregrants(o + 1)
		}
		q.addChange(state.Change{Kind: state.End, From: o, Count: 1, Held: j.Lease, Outcome: state.Passed})
		return true
	}
	if _, granted := q.st.Job(o); granted {
		return false
	}
	q.pass(o, o+1)
	return true
}

// pass makes records final that the queue does not select, and that were never granted.
func (q *queue) pass(from, to protocol.Offset) {
	until := q.deferredUntil
	if len(q.step.Changes) == 0 {
		until = q.proposedAt + passDelay
	}
	for ; from < to; from += state.MaxOps {
		q.addChange(state.Change{Kind: state.End, From: from, Count: uint32(min(to-from, state.MaxOps)), Outcome: state.Passed})
	}
	q.deferredUntil = until
}

// isReceipt reports whether a record is a receipt. The dead letter of a receipt is not, and has a later origin header.
func isReceipt(r *batch.Record) (receipt bool) {
	for _, h := range r.Headers {
		if h.Key == attr.Kind || h.Key == attr.OriginTopic {
			receipt = h.Key == attr.Kind && string(h.Value) == attr.KindReceipt
		}
	}
	return receipt
}

// reclaims reports whether a new policy makes a queue examine the records again that no subscription has handled. Queue
// retention has kept them, and the new key pattern may match them.
func (m *Manager) reclaims(topic protocol.TopicID, c state.Cursor, policy *wire.Policy) bool {
	var old wire.Policy
	if policy == nil || old.Decode([]byte(c.Policy)) != nil {
		return false
	}
	if old.KeyPattern == "" || old.KeyPattern == policy.KeyPattern {
		return false
	}
	return m.cfg.QueueRetention != nil && m.cfg.QueueRetention(topic)
}

// deferStep reports whether the step only passes over records, and may wait.
func (q *queue) deferStep() bool {
	if q.deferredUntil == 0 {
		return false
	}
	awaited := q.flush || len(q.verdicts)+len(q.repeats)+len(q.callbacks) > 0
	if awaited || len(q.step.Changes) >= maxPassChanges || q.m.monotonicMillis() >= q.deferredUntil {
		q.deferredUntil = 0
	}
	return q.deferredUntil != 0
}
