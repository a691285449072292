package model

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/trunkline/trunkline/internal/xslices"
)

// Count is the name of the processor that counts the inputs of each key.
const Count = "count"

// tally counts like Count, but in a bucket instead of its state.
const tally = "tally"

const (
	// Sift is the processor without OnSkip.
	Sift = "sift"
	// Misfits runs two processors that would share a state topic, and Lossy. The key of a result names its processor.
	Misfits = "misfits"
	// Lossy is the processor whose state would not survive its encoding.
	Lossy = "lossy"

	// deadLetterHeaders bounds what the library adds to a record that it keeps.
	deadLetterHeaders = 1 << 10
)

// Kept is a record in the topic for the skipped records of Sift.
type Kept struct {
	Result
	Place  Place // of the input, according to the headers
	Reason string
}

// streamProcessors are the verbs that run package stream.
var streamProcessors = []string{Count, tally, "window", "regroup", Sift, Misfits}

// StateDeleted is the deletion of a processor's state topic.
const StateDeleted Kind = "state deleted"

// checkProcessors checks that each input has one result, and that the counts of a key rise by one. A processor may stop
// instead, if it has a reason.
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
	for _, k := range t.Kept {
		if k.Topic == t.Name {
			t.checkKept(k)
			results[k.Group] = append(results[k.Group], k.Result)
		}
	}
	t.checkMisfits(results[Misfits])
	delete(results, Misfits)
	for group, all := range results {
		t.checkResults(group, all)
	}
}

// checkKept checks that a skipped record is whole, and names its reason and origin.
func (t *topicChecker) checkKept(k Kept) {
	m := t.message(&Delivery{Message: k.Message})
	switch {
	case m == nil || k.Key != m.Key:
		t.report("kept-wrongly", "the processor %s of %s kept a record that was not published: %+v", k.Group, t.Name, k)
	case k.Reason == "" || m.Place != nil && *m.Place != k.Place && !t.allow(LostTail, t.InDoubt(Span{m.From, t.applied(m)})):
		t.report("kept-wrongly", "the processor %s kept %v with the origin %v and the reason %q", k.Group, m, k.Place, k.Reason)
	}
}

// mayNotKeep reports whether a processor had a record to keep that left no room for the headers of a dead letter.
func (t *topicChecker) mayNotKeep(call *Call) bool {
	return slices.ContainsFunc(t.messages, func(m *Message) bool {
		return m.Malformed && m.From < call.To && m.Size > t.MaxRecord-deadLetterHeaders
	})
}

// checkMisfits checks that lossy state is never committed, and that a state topic serves only one processor. A recovery
// may undo the topic's creation.
func (t *topicChecker) checkMisfits(all []Result) {
	for _, r := range all {
		if r.Key == Lossy || r.Key != all[0].Key && !t.allow(LostTail, len(t.doubts()) > 0) {
			t.report("wrong-state", "the processor %s of %s has a result, although it had to stop", r.Key, t.Name)
		}
	}
}

// maySplitUnnoticed reports whether a key lies in two partitions, and a processor need not have noticed that. A producer
// that still counted the partitions that a promotion has lost looks like one with a custom partitioner.
func (t *topicChecker) maySplitUnnoticed(key string) bool {
	stored := xslices.Filter(t.Messages, func(m *Message) bool { return m.Topic == t.Name && t.storedAt(m) != nil })
	ofKey := xslices.Filter(stored, func(m *Message) bool { return m.Key == key })
	return slices.ContainsFunc(ofKey, func(m *Message) bool { return t.inDifferentPartitions(ofKey[0], m) }) &&
		slices.ContainsFunc(t.doubts(), func(d doubt) bool {
			return t.during(d.Span, t.Name, Grown) &&
				slices.ContainsFunc(stored, func(m *Message) bool { return m.overlaps(Span{d.began, d.To + propagation}) })
		})
}

func (t *topicChecker) checkResults(group string, all []Result) {
	seen, counts := map[int]bool{}, map[string][]int{}
	startedOver := t.everMoved(group, StateDeleted) && t.everMoved(group, Replayed, Unsubscribed)
	native := !slices.ContainsFunc(t.consumers, func(r *Consumer) bool { return r.Group == group && r.Via == Kafka })
	for _, r := range all {
		m := t.message(&Delivery{Message: r.Message})
		switch {
		case m == nil && r.Skipped && r.Message == Empty:
			t.report("input-skipped", "the processor %s skipped a deletion of key %s in %s", group, r.Key, t.Name)
		case m == nil:
		case m.Outcome == Refused || m.Outcome == Rejected:
			t.report("refused-but-visible", "the processor %s got %v", group, m)
		case m.Resent && native:
			t.report("resent-to-another-queue", "the processor %s got %v, which had failed only in %s", group, m, Work)
		case seen[m.ID] && !t.allow(seek, (group != Count || startedOver) && t.wasMoved(m, group, Replayed, Unsubscribed)):
			t.report("processed-twice", "%s has two results of %v", group, m)
		case r.Skipped && group == Count && t.allow(tooLarge, m.Poison):
		case r.Skipped && group == "regroup" && t.allow(wrongStamp, t.mayLookFuture(m)):
		case r.Skipped && !m.Malformed && (group == Count || group == tally || group == Sift || !t.allow(lateRecord, t.mayBeLate(m))):
			t.report("input-skipped", "the processor %s skipped %v", group, m)
		}
		if seen[r.Message] = true; r.Count > 0 && !startedOver {
			counts[r.Key] = append(counts[r.Key], r.Count)
		}
	}
	for key, got := range counts {
		slices.Sort(got)
		wrong := got[len(got)-1] != len(got) || len(slices.Compact(slices.Clone(got))) != len(got)
		if wrong && !t.allow(LostTail, t.maySplitUnnoticed(key)) {
			t.report("wrong-state", "the processor %s of %s counted key %s as %v%s", group, t.Name, key, got,
				t.circumstances(always, t.Name, Grown))
		}
	}
	if (group == Count || group == tally || group == Sift) && !startedOver {
		t.checkNoGap(group, seen)
	}
	i := slices.IndexFunc(t.consumers, func(r *Consumer) bool { return r.Role == Processor && r.Final && r.Group == group })
	stopped := func(c *Call) bool { return c.Failure == Mismatch || c.Failure == TooLarge && group == Sift }
	if i < 0 || slices.ContainsFunc(t.Calls, func(c *Call) bool { return c.Final && c.Topic == t.Name && c.Verb == group && stopped(c) }) {
		return
	}
	via, windowed := t.consumers[i].Via, group != Count && group != tally
	for _, m := range t.accepted() {
		stillOpen := windowed && t.stampError(m.To) > Recovery // Its timestamp may name a window in the future.
		if !seen[m.ID] && !m.Delete && !t.mayMiss(m, group, via, t.End) && !t.allow(wrongStamp, stillOpen) {
			t.report("pending-result", "the processor %s has no result of %v", group, m)
		}
	}
}

// mayBeLate reports whether a record may have reached the processor after the second of grace that its windows have.
func (t *topicChecker) mayBeLate(m *Message) bool {
	return m.Outcome != Accepted || m.Deferred || m.To-m.From+t.stampError(m.To) > time.Second/2 || t.during(m.Span, t.Name, Open)
}

// mayLookFuture reports whether a broker whose clock was far behind may have appended a processor's copy of a record.
func (t *topicChecker) mayLookFuture(m *Message) bool {
	const maxAhead = time.Minute
	return slices.ContainsFunc(t.events("", ClockWrong), func(e *Event) bool {
		return m.From < t.settled(e.To) && time.Duration(e.Value) > maxAhead
	})
}

// checkNoGap checks that a processor never continues after a record that retention has taken from it.
func (t *topicChecker) checkNoGap(group string, seen map[int]bool) {
	if t.Compacted {
		return
	}
	accepted := t.accepted()
	processed := func(m *Message, direction int) bool {
		return slices.ContainsFunc(accepted, func(o *Message) bool {
			return seen[o.ID] && o.Place != nil && o.Place.Partition == m.Place.Partition && cmp.Compare(o.Place.Offset, m.Place.Offset) == direction
		})
	}
	for _, m := range accepted {
		if !seen[m.ID] && !m.Resent && m.Place != nil && processed(m, -1) && processed(m, 1) && !t.allow(seek, t.wasMoved(m, group, Skipped)) &&
			!t.allow(compaction, t.during(Span{m.From, Never}, t.Name, Switched)) &&
			!t.allow(removal, t.ever(Span{m.From, Never}, isQueue) && !t.subscribed(group, m)) {
			t.report("input-skipped", "the processor %s continued without %v", group, m)
		}
	}
}

// mayMismatch reports whether a processor had a reason to stop because its state does not match its input.
func (t *topicChecker) mayMismatch(call *Call) bool {
	past, stateful := Span{0, call.To}, call.Verb == Count || call.Verb == "window"
	switch {
	case call.Verb == Misfits: // Its inputs are topics of its own, which only a recovery changes.
		return t.InDoubt(past)
	case t.during(past, t.Name, Recreated), stateful && t.during(past, t.Name, Grown):
		return true
	case t.movedDuring(past, call.Verb, StateDeleted), t.stateUndone(call), stateful && t.skippedWithoutState(call):
		return true
	case t.Compacted: // The tombstone of a deleted or expired key, or of a lock, can expire unseen.
		return strings.Contains(call.Error, "deletions") || t.mayHaveLost(call)
	}
	return t.mayHaveLost(call)
}

// stateUndone reports whether a processor lacks its state topic because a recovery has returned to before its first start.
func (t *topicChecker) stateUndone(call *Call) bool {
	first := call.From
	for _, c := range t.Calls {
		if c.Topic == t.Name && c.Verb == call.Verb {
			first = min(first, c.From)
		}
	}
	return t.InDoubt(Span{first, first}) && strings.Contains(call.Error, "does not exist")
}

// skippedWithoutState reports whether a processor lacks the state of a partition because it was moved forward before its
// first result there. It cannot tell that from a deleted state topic.
func (t *topicChecker) skippedWithoutState(call *Call) bool {
	skipped := t.movedDuring(Span{0, call.To}, call.Verb, Skipped)
	return skipped && strings.Contains(call.Error, "has no state") && !slices.ContainsFunc(t.Results, func(r Result) bool {
		if r.Topic != t.Name || r.Group != call.Verb {
			return false
		}
		m := t.message(&Delivery{Message: r.Message})
		inPartition := m != nil && m.Place != nil && strings.Contains(call.Error, fmt.Sprintf("partition %d:", m.Place.Partition))
		return inPartition && t.processedBefore(m, call)
	})
}

// processedBefore reports whether the result of a message cannot have come after a call. A processor without state
// starts again when it is moved back, or when the skipped records have been removed.
func (t *topicChecker) processedBefore(m *Message, call *Call) bool {
	skipsIt := func(e *Event) bool { return e.Group == call.Verb && m.To < e.From && e.From < call.To }
	return slices.ContainsFunc(t.events(t.Name, Skipped), skipsIt) &&
		!t.movedDuring(Span{call.From, Never}, call.Verb, Replayed, Unsubscribed)
}

func (t *topicChecker) mayHaveLost(call *Call) bool {
	return slices.ContainsFunc(t.messages, func(m *Message) bool { return m.From < call.To && t.mayBeTrimmed(m, call.To) })
}
