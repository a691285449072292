package model

import (
	"slices"
	"time"

	"github.com/trunkline/trunkline/internal/xslices"
)

// kafkaMetadataAge is the default of metadata.max.age.ms.
const kafkaMetadataAge = 5 * time.Minute

// checkKeyOrder checks that a job starts only when the earlier jobs of its key, unless they are scheduled, have ended.
func (t *topicChecker) checkKeyOrder(all []received) {
	started, attempts := map[string][]received{}, byMessage(all)
	for _, late := range all {
		if t.message(late.Delivery) == nil {
			continue
		}
		for _, early := range started[late.Key] {
			if t.checkKeyPair(early, late, attempts[late.Message]) {
				break
			}
		}
		started[late.Key] = append(started[late.Key], late)
	}
}

// checkKeyPair checks two attempts with the same key, of which early began first. It also gets all attempts at the job
// of late, and reports whether the two break a rule.
func (t *topicChecker) checkKeyPair(early, late received, attempts []received) bool {
	a, b := t.message(early.Delivery), t.message(late.Delivery)
	overtook, overlaps := t.blocks(late, early), late.From < early.To && t.blocks(early, late)
	if !overtook && !overlaps || early.by.From < t.born || t.ranWithoutOrder(early) || t.ranWithoutOrder(late) {
		return false
	}
	between := Span{min(early.by.From, late.by.From), late.From}
	disturbed := !t.Calm(between) || t.hindered(late.by.Client, t.Name, between)
	switch {
	case t.allow(lostLease, disturbed && (!overtook || t.mayHaveMadeWay(b, attempts, early))),
		t.allow(unseenAttempt, overtook && t.mayHaveStartedWithoutOrder(a, early)),
		t.allow(seek, t.movedDuring(Span{min(a.From, b.From), late.From}, Work, Replayed)),
		t.allow(seek, t.movedDuring(Span{0, late.From}, Work, Unsubscribed)): // Its successor may have another policy.
		return false
	case overtook && !t.allow(removal, t.mayBeEvicted(b, early.From)):
		t.report("reordered", "%v got %v after message %d of the same key had started", late.by, b, a.ID)
	case overlaps && t.heldThroughout(a, early):
		t.report("key-overlap", "%v got %v while message %d of the same key was running", late.by, b, a.ID)
	default:
		return false
	}
	return true
}

// ranWithoutOrder reports whether a job may have reached its worker while the brokers refused to order the queue.
// A refusal without a duration has changed nothing.
func (t *topicChecker) ranWithoutOrder(d received) bool {
	return slices.ContainsFunc(t.events(t.Name, Unordered), func(e *Event) bool {
		return e.Group == Work && e.From < e.To && Span{d.by.From, d.From}.overlaps(Span{e.From, t.settled(e.To)})
	})
}

// mayHaveStartedWithoutOrder reports whether an earlier attempt at a job may date from before its queue was ordered.
// A job that has started stays the first of its key.
func (t *topicChecker) mayHaveStartedWithoutOrder(m *Message, d received) bool {
	return d.Attempt > 1 && slices.ContainsFunc(t.events(t.Name, Unordered), func(e *Event) bool {
		return e.Group == Work && e.From < e.To && m.From <= e.To
	})
}

// checkOrderRefusals checks that the brokers refuse an order only if the topic has grown, and has messages or may
// have Kafka producers that do not know of the growth yet.
func (t *topicChecker) checkOrderRefusals() {
	for _, e := range t.events(t.Name, Unordered) {
		grown := slices.ContainsFunc(t.events(t.Name, Grown), func(g *Event) bool { return g.From <= e.From })
		used := slices.ContainsFunc(t.messages, func(m *Message) bool { return m.From <= e.From })
		recent := t.during(Span{e.From - kafkaMetadataAge, e.From}, t.Name, Grown)
		if !grown || !used && !t.allow(newPartition, t.Kafka && recent) {
			t.report("order-refused", "%s of %s could not be ordered at %v, although no key had moved", e.Group, t.Name, e.From)
		}
	}
}

// mayHaveMadeWay reports whether a job may have ceased to block its key before a later one started. Only then can a
// worker that has lost its lease run the job after that one.
func (t *topicChecker) mayHaveMadeWay(m *Message, attempts []received, successor received) bool {
	elsewhere := slices.ContainsFunc(attempts, func(d received) bool { return d.Place.Partition != successor.Place.Partition })
	// The last attempt may end with its lease before its worker reports it.
	before := xslices.Filter(attempts, func(d received) bool {
		return d.From < successor.From || t.MaxAttempts > 0 && d.Attempt >= t.MaxAttempts
	})
	return elsewhere || t.Accounts != nil || t.InDoubt(Span{0, t.End}) || len(t.endings(m, before, successor.From)) > 0
}

// blocks reports whether the job of first is ahead of that of second in the order of their key, and was never scheduled.
func (t *topicChecker) blocks(first, second received) bool {
	m, ahead := t.message(first.Delivery), first.Place.Offset < second.Place.Offset
	if first.Place.Partition != second.Place.Partition {
		ahead = t.precedes(m, t.message(second.Delivery))
	}
	return ahead && m.From > t.born && slices.Max(t.dueTimes(m, 0)) == 0
}

// heldThroughout reports whether a worker certainly had a job until its handler returned. A transaction ends it earlier.
func (t *topicChecker) heldThroughout(m *Message, d received) bool {
	return d.Verdict == Done && d.Committed == 0 && !t.allow(lateReport, t.Accounts != nil) && !t.allow(leaderChange, d.LeaderMoved) &&
		!t.allow(lostLease, !t.Undisturbed(d.by.Client, t.Name, Span{d.by.From, d.To})) &&
		!t.allow(removal, t.mayBeTrimmed(m, d.To)) && !t.allow(seek, t.wasMoved(m, Work, Skipped))
}
