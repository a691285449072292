package model

import (
	"slices"
	"time"
)

// Count is the name of the processor that counts the inputs of each key.
const Count = "count"

// checkProcessors checks that each input has one result, and that the counts of a key rise by one.
func (t *topicChecker) checkProcessors() {
	if t.deleted > 0 { // The results do not say from which topic of this name they come.
		return
	}
	results := map[string][]Result{}
	for _, r := range t.consumers {
		if r.Role == Processor && r.Final {
			results[r.Group] = nil
		}
	}
	for _, r := range t.Results {
		if r.Topic == t.Name {
			results[r.Group] = append(results[r.Group], r)
		}
	}
	for group, all := range results {
		t.checkResults(group, all)
	}
}

func (t *topicChecker) checkResults(group string, all []Result) {
	seen, counts := map[int]bool{}, map[string][]int{}
	for _, r := range all {
		m := t.message(&Delivery{Message: r.Message})
		switch {
		case m == nil && r.Skipped && r.Message == Empty:
			t.report("input-skipped", "the processor %s skipped a deletion of key %s in %s", group, r.Key, t.Name)
		case m == nil:
		case m.Outcome == Refused || m.Outcome == Rejected:
			t.report("refused-but-visible", "the processor %s got %v", group, m)
		case seen[m.ID] && !t.wasMoved(m, group, Replayed, Unsubscribed):
			t.report("processed-twice", "%s has two results of %v", group, m)
		case r.Skipped && !m.Malformed && (group == Count || !t.mayBeLate(m)):
			t.report("input-skipped", "the processor %s skipped %v", group, m)
		}
		if seen[r.Message] = true; r.Count > 0 {
			counts[r.Key] = append(counts[r.Key], r.Count)
		}
	}
	for key, got := range counts {
		if slices.Sort(got); got[len(got)-1] != len(got) || len(slices.Compact(slices.Clone(got))) != len(got) {
			t.report("wrong-state", "the processor %s of %s counted key %s as %v%s", group, t.Name, key, got,
				t.circumstances(always, t.Name, Grown))
		}
	}
	i := slices.IndexFunc(t.consumers, func(r *Consumer) bool { return r.Role == Processor && r.Final && r.Group == group })
	if i < 0 {
		return
	}
	via := t.consumers[i].Via
	for _, m := range t.accepted() {
		if !seen[m.ID] && !m.Delete && !t.mayMiss(m, group, via, t.End) {
			t.report("pending-result", "the processor %s has no result of %v%s", group, m, t.poisoned())
		}
	}
}

// mayBeLate reports whether a record may have reached the processor after the second of grace that its windows have.
func (t *topicChecker) mayBeLate(m *Message) bool {
	return m.Outcome != Accepted || m.Deferred || m.To-m.From > time.Second/2 || t.during(m.Span, t.Name, Open)
}

// poisoned returns a circumstance if the topic has a malformed record that has no room for a further header.
func (t *topicChecker) poisoned() string {
	if slices.ContainsFunc(t.messages, func(m *Message) bool { return m.Malformed && m.Size > t.MaxRecord-overhead }) {
		return " [a large malformed record]"
	}
	return ""
}
