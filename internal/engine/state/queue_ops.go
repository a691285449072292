package state

import (
	"encoding/binary"
	"slices"

	"github.com/trunkline/trunkline/internal/engine/offsetset"
	"github.com/trunkline/trunkline/protocol"
)

// maxQueuesBytes bounds the space that all shared subscriptions of a partition take in a checkpoint, so that the
// checkpoint stays readable. It admits 16 subscriptions of the greatest size, and leaves room for one more step and for
// the rest of the state.
const maxQueuesBytes = MaxCheckpointBytes - 100<<20

// maxCheckpointSize returns what the queue would take in a checkpoint if all open messages were rejected with long
// reasons. Unless countSpans is set, it takes constant time and may return more.
func (q *Queue) maxCheckpointSize(countSpans bool) int {
	size := len(q.open)*(minJobSize+MaxReasonBytes) + len(q.parked)*(minParkedSize+MaxParkedKeyBytes)
	size += q.retries.count * minJobSize
	if q.extended {
		return size + q.final.MaxEncodedSize() + q.cancelled.MaxEncodedSize() + q.replays.offsets.MaxEncodedSize() +
			len(q.rescheduled)*rescheduledSize +
			len(q.holds.lists)*(minHoldListSize+MaxParkedKeyBytes) + q.holds.bytes
	}
	if !countSpans {
		return size + q.final.MaxRanges()*spanSize
	}
	for range q.final.Ranges() {
		size += spanSize
	}
	return size
}

// queuesFull reports whether the partition's shared subscriptions keep as much as they may. Nearly every step asks, so
// it counts the spans, of which there may be millions, only near the limit.
func (s *State) queuesFull() bool {
	exceeds := func(countSpans bool) bool {
		sum := 0
		for _, q := range s.cursors.queues {
			sum += q.maxCheckpointSize(countSpans) + s.legacyRetryBytes(q)
		}
		return sum > maxQueuesBytes
	}
	return exceeds(false) && exceeds(true)
}

// grows reports whether a step may increase the size of a queue's state.
func (s *Step) grows() bool {
	return slices.ContainsFunc(s.Changes, func(c Change) bool {
		switch c.Kind {
		case Grant, Park, Hold, Reschedule:
			return true
		case End:
			return c.Held == 0 && c.Outcome != Discarded // a discard is how an operator makes room
		}
		return false
	})
}

// Queue returns a copy of what is kept of a shared subscription.
func (s *State) Queue(subscription string) (*Queue, bool) {
	q, ok := s.cursors.queues[subscription]
	if !ok {
		return nil, false
	}
	return q.Clone(), true
}

// QueueProgress is the part of a shared subscription from which a replica maintains its index.
type QueueProgress struct {
	Step      protocol.Lease  // the newest
	Final     offsetset.Set   // including the offsets below the floor
	Untouched protocol.Offset // see Queue.UntouchedFrom
}

// QueueProgress returns the progress of a shared subscription. It reports false unless the subscription has the given
// activation, which changes whenever final messages become unfinished again.
func (s *State) QueueProgress(subscription string, a protocol.Activation) (QueueProgress, bool) {
	q, ok := s.cursors.queues[subscription]
	if !ok || s.cursors.byName[subscription].Activation != a {
		return QueueProgress{}, false
	}
	p := QueueProgress{Step: q.LastStep, Final: q.final.Clone(), Untouched: q.UntouchedFrom()}
	p.Final.AddRange(0, q.Floor)
	return p, true
}

// SharedSubscriptions returns the number of shared subscriptions.
func (s *State) SharedSubscriptions() int { return len(s.cursors.queues) }

// Named payloads begin with a name: u8 length | name.
func appendName(dst []byte, name string) []byte { return append(append(dst, byte(len(name))), name...) }

func splitName(payload []byte) (name, rest []byte, ok bool) {
	if len(payload) == 0 || len(payload)-1 < int(payload[0]) {
		return nil, nil, false
	}
	n := 1 + int(payload[0])
	return payload[1:n], payload[n:], true
}

// QueueOpen makes a subscription shared. If there is none, it creates one at ifNew, clamped to the log. An exclusive
// subscription continues from its cursor, and further acknowledgements of its consumers are stale. A policy replaces
// the previous one, and nil keeps it. Result.Cursor reads the answer.
func QueueOpen(subscription string, ifNew protocol.Offset, policy []byte) Op {
	b := appendName(make([]byte, 0, 10+len(subscription)+len(policy)), subscription)
	b = binary.BigEndian.AppendUint64(b, uint64(ifNew))
	if policy != nil {
		b = append(append(b, 1), policy...)
	}
	return Op{codeQueueOpen, b}
}

func (s *State) queueOpen(payload []byte) Result {
	if r, ok := s.queueOpened(payload); ok {
		s.cursors.touch(s.cursors.byName[string(payload[1:1+payload[0]])])
		return r
	}
	name, rest, ok := splitName(payload)
	wellFormed := ok && len(rest) >= 8 && len(rest) <= 9+maxPolicyBytes
	if !wellFormed || s.compacts() {
		return Result{Code: protocol.CodeInvalidRequest}
	}
	if r, waits := s.cursors.awaitsTransaction(name); waits {
		return r
	}
	if r := s.cursorOpen(append(rest[:8:8], name...)); r.Code != 0 {
		return r
	}
	t := &s.cursors
	c, q := t.byName[string(name)], t.queues[string(name)]
	if q == nil {
		q = newQueue(c.Offset)
		if s.cursors.version >= VersionRelease05 {
			q.trackOutcomes(c.Offset)
		}
		q.skipRemoved(s.absent())
		c.Offset = q.Floor
		t.queues[string(name)] = q
		c.Activation++
	}
	if len(rest) > 8 {
		if q.replays.known && q.changesPattern(rest[9:]) {
			q.trackOutcomes(s.Next)
		}
		q.Policy = append([]byte{}, rest[9:]...)
	}
	return Result{A: uint64(c.Offset), B: uint64(c.Activation)}
}

// queueOpened answers a QueueOpen that would change nothing.
func (s *State) queueOpened(payload []byte) (Result, bool) {
	name, rest, ok := splitName(payload)
	if !ok || len(rest) < 8 {
		return Result{}, false
	}
	q := s.cursors.queues[string(name)]
	if q == nil || len(rest) > 8 && string(rest[9:]) != string(q.Policy) {
		return Result{}, false
	}
	c := s.cursors.byName[string(name)]
	return Result{A: uint64(c.Offset), B: uint64(c.Activation)}, true
}

// QueueStep applies a step to a shared subscription. Result: the floor | the number of
// messages that it did not apply to (Queue.ApplyStep). CodeLimitExceeded means that the state of the partition's shared
// subscriptions is too large to grow.
func QueueStep(subscription string, step *Step) Op {
	return Op{codeQueueStep, appendStep(appendName(make([]byte, 0, 64+len(step.Events)), subscription), step)}
}

func (s *State) queueStep(payload []byte) Result {
	name, rest, ok := splitName(payload)
	if !ok {
		return Result{Code: protocol.CodeInvalidRequest}
	}
	q := s.cursors.queues[string(name)]
	if q == nil {
		return Result{Code: protocol.CodeNotFound}
	}
	step, ok := parseStep(rest)
	if !ok {
		return Result{Code: protocol.CodeInvalidRequest}
	}
	if step.Number > q.LastStep && step.grows() && s.queuesFull() {
		return Result{Code: protocol.CodeLimitExceeded}
	}
	q.extended = q.extended || s.stepExtendsQueue()
	q.handle, q.retriesAreOpen = s.handle, s.isLegacy()
	if s.cursors.version >= VersionRelease05 {
		q.Now = s.producers.now - s.steadyOffset
		if !q.replays.known {
			q.trackOutcomes(s.Next)
		}
	}
	isNew := step.Number > q.LastStep
	missed := q.ApplyStep(&step)
	if isNew && missed == 0 && len(step.Events) > 0 {
		s.History.Append(step.Events, s.producers.now)
	}
	q.handle, q.retriesAreOpen, q.Now = nil, false, 0
	q.replays.offsets.RemoveBelow(q.Floor)
	c := s.cursors.byName[string(name)]
	c.Offset = q.Floor
	// Only a grant counts as a use, because messages also end without any worker.
	if slices.ContainsFunc(step.Changes, func(c Change) bool { return c.Kind == Grant }) {
		s.cursors.touch(c)
	}
	return Result{A: uint64(q.Floor), B: missed}
}

// QueueClose makes a shared subscription exclusive. Its consumers begin at the floor, so
// they receive the final messages above it again. Result: 1 if it was shared | the number of those messages.
func QueueClose(subscription string) Op { return Op{codeQueueClose, []byte(subscription)} }

func (s *State) queueClose(name []byte) Result {
	q := s.cursors.queues[string(name)]
	if q == nil {
		return Result{}
	}
	delete(s.cursors.queues, string(name))
	return Result{A: 1, B: q.FinalCount() - s.skipped(q.Floor)}
}
