package state

import (
	"iter"
	"maps"

	"github.com/trunkline/trunkline/internal/engine/offsetset"
	"github.com/trunkline/trunkline/protocol"
)

// MaxOpenJobs bounds the open messages of one subscription on one partition: those that are leased, or whose outputs
// are not published yet. Each takes about 60 bytes of memory.
const MaxOpenJobs = 100_000

// MaxRescheduled bounds the unfinished messages of one subscription on one partition whose delivery time was changed.
const MaxRescheduled = 250_000

const (
	// maxPolicyBytes bounds a subscription's encoded policy, and MaxReasonBytes the reason for a rejection.
	maxPolicyBytes = 1 << 10
	MaxReasonBytes = 255
	// MaxParkedKeyBytes bounds a key that can be parked.
	MaxParkedKeyBytes = 255
)

// Outcome is how a message ended for a shared subscription. Never renumber.
type Outcome uint8

// The outcomes.
const (
	Done      Outcome = 1 // a worker acknowledged it
	Rejected  Outcome = 2 // a worker said that trying again is no use
	Exhausted Outcome = 3 // it was tried as often as the subscription allows
	Expired   Outcome = 4 // its validity or the topic's retention ended first
	Cancelled Outcome = 5 // it was withdrawn while it waited
	Discarded Outcome = 6 // an operator skipped or deleted it
	// Passed makes a message final without handling it (handled.go), and has no outputs.
	Passed Outcome = 7
)

// String returns the outcome's name, which receipts and dead letters carry.
func (o Outcome) String() string {
	names := [...]string{
		Done: "done", Rejected: "rejected", Exhausted: "exhausted", Expired: "expired", Cancelled: "cancelled",
		Discarded: "discarded",
	}
	if int(o) < len(names) && o != 0 {
		return names[o]
	}
	return "unknown"
}

// Outputs is the set of records that must be published for a message that has ended, before it is final.
type Outputs uint8

// The outputs: bits, never renumber.
const (
	DeadLetter Outputs = 1 // a copy to the subscription's dead-letter topic
	Receipt    Outputs = 2 // a receipt to the topic that the publisher named
	Forward    Outputs = 4 // the message itself to where the worker said: Reason is "TOPIC/PARTITION"
)

// Job is a message that was handed out and is not final.
type Job struct {
	Lease    protocol.Lease // of the worker that has it, 0: none
	At       int64          // without a lease: when it may be handed out again, Unix ms
	Attempts uint32         // how often it was handed out
	Holder   uint32         // which worker has it, as leaders name them; 0: not known
	Outcome  Outcome        // not 0: it has ended, and its Outputs are not published yet
	Outputs  Outputs
	// LeaseMillis is the duration of a lease that is longer than the policy's, and otherwise 0.
	LeaseMillis uint32
	// EndedAt is the time of the Outcome by the wall clock, in Unix ms. It is 0 before VersionRelease05.
	EndedAt int64
}

// OutboxBatch is a batch of outputs of one kind in flight to one partition. It is resent under the same sequence until
// it is known to have arrived, so that it arrives exactly once.
type OutboxBatch struct {
	Kind     Outputs // 0 if no batch is in flight
	To       protocol.TopicPartition
	Sequence protocol.Sequence // of the first record
	Offsets  []protocol.Offset // of the source messages
}

// Queue is the replicated state of a shared subscription on one partition. It stores only the exceptions, so that a
// backlog costs no memory: a message at or above Floor that has no Job and is not final is waiting for its first
// attempt.
//
// Invariants:
//   - Every offset below Floor is final, and the subscription's Cursor.Offset equals Floor.
//   - A message has at most one Job, which is either in open or in retries.
//   - A message that has ended becomes final only after its outputs are published, so a change of leader cannot lose a
//     dead letter or a receipt.
type Queue struct {
	Floor    protocol.Offset // everything below is final: the subscription's cursor
	Policy   []byte          // what its workers asked for; only leaders read it
	LastStep protocol.Lease  // number of the newest step
	InFlight OutboxBatch     // the batch to which BeginPublish and EndPublish apply
	// otherBatches are in flight too, each to another partition. The slice is replaced rather than changed.
	otherBatches []OutboxBatch
	// FirstActivation is the subscription's activation before its first replay, or 0. It names the producer of the
	// outputs, which must stay the same for InFlight to arrive exactly once.
	FirstActivation protocol.Activation

	// Now is the time at which the next changes end their messages. It is not stored.
	Now int64

	handle func(from, to protocol.Offset) // State.handle while the partition applies a step, else nil
	// retriesAreOpen makes retries count towards MaxOpenJobs. It is set only while the partition replays an old step.
	retriesAreOpen bool

	final   offsetset.Set // above Floor
	open    map[protocol.Offset]Job
	retries retryTable
	reasons map[protocol.Offset]string // why open ones were rejected
	// parked maps the keys whose messages wait to the end of the wait, in Unix ms. 0 means until they are woken.
	parked map[string]int64
	acks   map[protocol.Offset]jobAck // by transactions; empty in a clone, because they change without a step

	// extended is set by the first step (stepExtendsQueue). Only then can the following fields be in use.
	extended    bool
	holds       holdTable
	rescheduled map[protocol.Offset]int64 // replaces the delivery times of unfinished messages, Unix ms
	cancelled   offsetset.Set             // from CancelMemory offsets below the start of the log on

	replays replays
}

func newQueue(floor protocol.Offset) *Queue {
	return &Queue{
		Floor: floor, open: map[protocol.Offset]Job{}, reasons: map[protocol.Offset]string{}, parked: map[string]int64{},
		acks: map[protocol.Offset]jobAck{}, holds: holdTable{lists: map[HoldKey]holdList{}}, rescheduled: map[protocol.Offset]int64{},
		retries: retryTable{pages: map[protocol.Offset][]retryEntry{}},
	}
}

// Clone returns a copy that shares nothing which changes.
func (q *Queue) Clone() *Queue {
	c := *q
	c.final, c.open, c.reasons, c.parked = q.final.Clone(), maps.Clone(q.open), maps.Clone(q.reasons), maps.Clone(q.parked)
	c.acks, c.retries = map[protocol.Offset]jobAck{}, q.retries.clone()
	c.holds, c.rescheduled, c.cancelled = q.holds.clone(), maps.Clone(q.rescheduled), q.cancelled.Clone()
	c.replays.offsets = q.replays.offsets.Clone()
	return &c
}

// Jobs returns the number of open messages, and all of them in no order.
func (q *Queue) Jobs() (int, func(yield func(protocol.Offset, Job) bool)) {
	return len(q.open), maps.All(q.open)
}

// Final reports whether a message needs nothing more.
func (q *Queue) Final(o protocol.Offset) bool { return o < q.Floor || q.final.Contains(o) }

// NextOpen returns the first offset from o on that is not final.
func (q *Queue) NextOpen(o protocol.Offset) protocol.Offset {
	return q.final.NextAbsent(max(o, q.Floor))
}

// UntouchedFrom returns an offset from which all messages wait for their first attempt, as they were published.
func (q *Queue) UntouchedFrom() protocol.Offset {
	end := max(q.Floor, q.final.End(), q.holds.offsets.End())
	for o := range q.open {
		end = max(end, o+1)
	}
	for o := range q.rescheduled {
		end = max(end, o+1)
	}
	for base, page := range q.retries.pages {
		end = max(end, base+protocol.Offset(page[len(page)-1].slot)+1)
	}
	return end
}

// tracksMessages reports whether any unfinished message has been handed out or changed.
func (q *Queue) tracksMessages() bool {
	return len(q.open)+len(q.acks)+len(q.reasons)+len(q.rescheduled)+q.retries.count > 0
}

// FinalCount returns how many messages above Floor are final.
func (q *Queue) FinalCount() uint64 { return q.FinalCountFrom(0) }

// FinalCountFrom returns how many messages above Floor are final, starting at offset o.
func (q *Queue) FinalCountFrom(o protocol.Offset) uint64 { return q.final.CountFrom(o) }

// Cancelled reports whether a message was cancelled.
func (q *Queue) Cancelled(o protocol.Offset) bool { return q.cancelled.Contains(o) }

// Rescheduled returns the time that has replaced the delivery time of an unfinished message, in Unix ms.
func (q *Queue) Rescheduled(o protocol.Offset) (at int64, ok bool) {
	at, ok = q.rescheduled[o]
	return at, ok
}

// RescheduledMessages returns the number of rescheduled messages, and all of them in no order, with their times.
func (q *Queue) RescheduledMessages() (int, iter.Seq2[protocol.Offset, int64]) {
	return len(q.rescheduled), maps.All(q.rescheduled)
}

// Reason returns why a message was rejected, in the words of the worker.
func (q *Queue) Reason(o protocol.Offset) string { return q.reasons[o] }

// Parked returns the time until which the messages of a key wait, in Unix ms. 0 means until they are woken.
func (q *Queue) Parked(key string) (until int64, ok bool) {
	until, ok = q.parked[key]
	return until, ok
}

// ParkedKeys returns all parked keys in no order, each with the end of its wait.
func (q *Queue) ParkedKeys() (int, func(yield func(string, int64) bool)) {
	return len(q.parked), maps.All(q.parked)
}

// DropPregrants drops the grants from the end of the log on, which a previous leader made for messages that did not
// exist yet.
func (q *Queue) DropPregrants(end protocol.Offset) {
	maps.DeleteFunc(q.open, func(o protocol.Offset, _ Job) bool { return o >= end })
	q.retries.keepRange(0, end)
}

// leasedUnder reports whether a message is held under a lease, or by no worker if that is 0, and has not ended.
func (q *Queue) leasedUnder(o protocol.Offset, lease protocol.Lease) bool {
	return !q.Final(o) && q.open[o].Lease == lease && q.open[o].Outcome == 0
}

// heldUnder is leasedUnder for a change, which does not apply to a message that a transaction acknowledges.
func (q *Queue) heldUnder(o protocol.Offset, lease protocol.Lease) bool {
	_, acknowledged := q.acks[o]
	return !acknowledged && q.leasedUnder(o, lease)
}

// finish makes [from, to) final.
func (q *Queue) finish(from, to protocol.Offset, outcome Outcome) {
	if q.handle != nil && outcome != Passed {
		q.handle(from, to)
	}
	for o := from; o < to && q.tracksMessages(); o++ {
		delete(q.open, o)
		q.retries.remove(o)
		if len(q.reasons) > 0 {
			delete(q.reasons, o)
		}
		if len(q.rescheduled) > 0 {
			delete(q.rescheduled, o)
		}
	}
	if from > q.Floor {
		q.final.AddRange(from, to)
		return
	}
	q.Floor = q.NextOpen(to)
	q.final.RemoveBelow(q.Floor)
}
