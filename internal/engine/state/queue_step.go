package state

import (
	"encoding/binary"
	"maps"
	"math"
	"slices"

	"github.com/trunkline/trunkline/internal/engine/history"
	"github.com/trunkline/trunkline/internal/injected"
	"github.com/trunkline/trunkline/protocol"
)

// Step is a list of changes to a queue that take effect together and in order. A leader applies a step to its own copy
// of the queue before it proposes it, so it knows the result without waiting for it.
//
// Several steps may be in flight, and any of them may be lost or proposed again. A step therefore applies only directly
// after the one on which it builds, and one whose number is not above Queue.LastStep changes nothing.
type Step struct {
	Number   protocol.Lease // greater than those of all steps before; the lease by which the step hands messages out
	Previous protocol.Lease // number of the step before
	Changes  []Change
	// Events say what the changes mean for their jobs; see history.Builder. Only brokers at level 10 know them.
	Events []byte
}

// ChangeKind says what a Change does. Never renumber.
type ChangeKind uint8

// The kinds, and what they use beside From and Count.
const (
	Grant        ChangeKind = 1 // hands messages out, an attempt of each begins: Holder
	End          ChangeKind = 2 // ends messages: Held, Outcome, Outputs, Text (a reason)
	Retry        ChangeKind = 3 // gives messages back for another attempt: Held, At
	Release      ChangeKind = 4 // gives messages back that were not tried, so that the attempt does not count: Held
	Park         ChangeKind = 5 // makes the messages of a key wait: Text (the key), At; no messages
	Wake         ChangeKind = 6 // ends a Park: Text; no messages
	BeginPublish ChangeKind = 7 // puts a batch of outputs in flight: Batch; no messages
	EndPublish   ChangeKind = 8 // the batch has arrived: no messages
	Skip         ChangeKind = 9 // ends everything below From, which is gone from the log

	Hold       ChangeKind = 10 // appends messages to a list of held ones: Text (the key), Class
	Unhold     ChangeKind = 11 // deletes that list: Text, Class; no messages
	Reschedule ChangeKind = 12 // replaces the delivery time of messages that no worker holds: At

	// Extend sets Job.LeaseMillis: Held, At (the duration).
	Extend ChangeKind = 13
	// SelectBatch makes the batch for a partition Queue.InFlight: Batch.To; no messages.
	SelectBatch ChangeKind = 14

	// eventsFollow takes the place of a kind before Step.Events.
	eventsFollow = 15
)

// Change is one change to a queue. It skips the messages that are final or held under another lease.
type Change struct {
	Kind    ChangeKind
	From    protocol.Offset
	Count   uint32
	Held    protocol.Lease // by which the messages are held, 0: by nobody
	At      int64          // Unix ms
	Holder  uint32
	Class   uint8
	Outcome Outcome
	Outputs Outputs // what must be published before the messages are final
	Text    string
	Batch   OutboxBatch
}

// succeeds reports whether an End marks its messages as done without forwarding them.
func (c *Change) succeeds() bool { return c.Outcome == Done && c.Outputs&Forward == 0 }

// ApplyStep applies a step and returns how many of its messages it did not apply to, which is 0 unless the leader's
// copy was wrong. A step whose Previous is not the last step is not applied, and counts as one message. The same
// holds for a step that has lost a race with a transaction, because its other changes and the steps after it may depend
// on the change that cannot be made, for example by publishing the message's dead letter.
func (q *Queue) ApplyStep(s *Step) (missed uint64) {
	switch {
	case s.Number <= q.LastStep:
		return 0
	case s.Previous != q.LastStep, len(q.acks) > 0 && slices.ContainsFunc(s.Changes, q.conflicts):
		return 1
	}
	q.LastStep = s.Number
	for i := range s.Changes {
		missed += q.ApplyChange(s.Number, &s.Changes[i])
	}
	return missed
}

// conflicts reports whether a change concerns a job that a transaction acknowledges, unless it finishes a committed
// one.
func (q *Queue) conflicts(c Change) bool {
	if c.Kind == Hold || c.Kind == Extend { // the job stays with its holder
		return false
	}
	finishes := c.Kind == End && c.succeeds()
	for o := c.From; o < c.From+protocol.Offset(c.Count); o++ {
		a, acknowledged := q.acks[o]
		if !acknowledged {
			continue
		}
		if !finishes || !a.committed || !q.leasedUnder(o, c.Held) {
			return true
		}
	}
	return false
}

// ApplyChange applies one change of the step numbered lease, and returns how many of its messages it did not apply to.
// A leader calls it on its copy while it prepares the step, so that each change sees the earlier ones, and sets
// LastStep when the step is complete.
func (q *Queue) ApplyChange(lease protocol.Lease, c *Change) (missed uint64) {
	to := c.From + protocol.Offset(c.Count)
	q.extended = q.extended || c.Kind >= Hold || c.Outcome == Cancelled
	each := func(apply func(protocol.Offset) bool) {
		for o := c.From; o < to; o++ {
			if !apply(o) {
				missed++
			}
		}
	}
	switch c.Kind {
	case Grant:
		each(func(o protocol.Offset) bool { return q.grant(o, lease, c.Holder) })
	case End:
		return q.end(c, to)
	case Retry:
		each(func(o protocol.Offset) bool { return q.retry(o, c) })
	case Release:
		each(func(o protocol.Offset) bool { return q.release(o, c.Held) })
	case Park:
		if _, known := q.parked[c.Text]; known || len(q.parked) < MaxOpenJobs {
			q.parked[c.Text] = c.At
		}
	case Wake:
		delete(q.parked, c.Text)
	case BeginPublish:
		q.InFlight = c.Batch
	case SelectBatch:
		q.selectBatch(c.Batch.To)
	case EndPublish:
		q.endPublish()
	case Skip:
		if c.From > q.Floor {
			q.skip(c.From)
		}
	case Hold:
		q.hold(HoldKey{c.Text, c.Class}, c.From, to)
	case Unhold:
		q.holds.unhold(HoldKey{c.Text, c.Class})
	case Reschedule:
		each(func(o protocol.Offset) bool { return q.reschedule(o, c.At) })
	case Extend:
		each(func(o protocol.Offset) bool { return q.extend(o, c) })
	}
	return missed
}

func (q *Queue) grant(o protocol.Offset, lease protocol.Lease, holder uint32) bool {
	j, known := q.Job(o)
	grants, firstAttempts := q.Room()
	if q.Final(o) || j.Lease != 0 || j.Outcome != 0 {
		return false
	}
	if grants <= 0 || !known && firstAttempts <= 0 {
		return false
	}
	q.retries.remove(o)
	q.open[o] = Job{Lease: lease, Attempts: j.Attempts + 1, Holder: holder}
	return true
}

func (q *Queue) extend(o protocol.Offset, c *Change) bool {
	if c.Held == 0 || !q.leasedUnder(o, c.Held) {
		return false
	}
	j := q.open[o]
	j.LeaseMillis = uint32(c.At)
	q.open[o] = j
	return true
}

func (q *Queue) retry(o protocol.Offset, c *Change) bool {
	if c.Held == 0 || !q.heldUnder(o, c.Held) {
		return false
	}
	attempts := q.open[o].Attempts
	if injected.Bug("bug.lost-attempts") {
		attempts = 0
	}
	q.setJob(o, Job{At: c.At, Attempts: attempts})
	return true
}

func (q *Queue) release(o protocol.Offset, held protocol.Lease) bool {
	if held == 0 || !q.heldUnder(o, held) {
		return false
	}
	j := q.open[o]
	j = Job{Attempts: j.Attempts - 1}
	if j.Attempts == 0 {
		delete(q.open, o)
		return true
	}
	q.setJob(o, j)
	return true
}

func (q *Queue) reschedule(o protocol.Offset, at int64) bool {
	if _, known := q.rescheduled[o]; !q.heldUnder(o, 0) || !known && len(q.rescheduled) >= MaxRescheduled {
		return false
	}
	q.rescheduled[o] = at
	if j, attempted := q.Job(o); attempted {
		j.At = at
		q.setJob(o, j)
	}
	return true
}

// end ends the messages of c that are held under c.Held. Consecutive messages become final together.
func (q *Queue) end(c *Change, to protocol.Offset) (missed uint64) {
	passes := c.Outcome == Passed && c.Held == 0 && c.Outputs == 0
	if passes && !q.tracksMessages() && c.From >= q.Floor && q.final.Next(c.From) >= to {
		q.finish(c.From, to, Passed) // An idle queue with a key pattern must not pay for each record.
		return 0
	}
	from := c.From // the first of the consecutive messages
	for o := c.From; o < to; o++ {
		if q.acks[o].committed && c.succeeds() && q.leasedUnder(o, c.Held) {
			delete(q.acks, o)
		}
		if q.heldUnder(o, c.Held) {
			if c.Outcome == Cancelled {
				q.cancelled.Add(o)
			}
			if c.Outputs == 0 {
				continue
			}
			j, _ := q.Job(o)
			q.setJob(o, Job{Attempts: j.Attempts, Outcome: c.Outcome, Outputs: c.Outputs, EndedAt: q.Now})
			if c.Text != "" {
				q.reasons[o] = c.Text
			}
		} else {
			missed++
		}
		q.finish(from, o, c.Outcome)
		from = o + 1
	}
	q.finish(from, max(from, to), c.Outcome)
	return missed
}

// Batches returns all batches of outputs that are in flight. The caller must not change the result.
func (q *Queue) Batches() []OutboxBatch {
	if q.InFlight.Kind == 0 {
		return q.otherBatches
	}
	return append(slices.Clip(q.otherBatches), q.InFlight)
}

// selectBatch leaves InFlight empty if no batch is in flight to the partition.
func (q *Queue) selectBatch(to protocol.TopicPartition) {
	all := q.Batches()
	q.InFlight, q.otherBatches = OutboxBatch{}, nil
	for _, f := range all {
		if f.To == to {
			q.InFlight = f
		} else {
			q.otherBatches = append(q.otherBatches, f)
		}
	}
}

// endPublish records that the batch in flight has arrived. Messages without further outputs become final.
func (q *Queue) endPublish() {
	for _, o := range q.InFlight.Offsets {
		j, ok := q.open[o]
		if !ok || j.Outcome == 0 {
			continue
		}
		j.Outputs &^= q.InFlight.Kind
		if j.Outputs == 0 {
			q.finish(o, o+1, j.Outcome)
			continue
		}
		q.open[o] = j
	}
	q.InFlight = OutboxBatch{}
}

func (q *Queue) skip(to protocol.Offset) {
	for o := range q.open {
		if o < to {
			delete(q.open, o)
			delete(q.reasons, o)
			delete(q.acks, o)
		}
	}
	q.retries.keepRange(to, math.MaxUint64)
	maps.DeleteFunc(q.rescheduled, func(o protocol.Offset, _ int64) bool { return o < to })
	q.Floor = q.NextOpen(to)
	q.final.RemoveBelow(q.Floor)
}

// appendStep encodes s. Numbers are uvarints, and a text follows its length:
//
//	number | distance to the previous number | changes, each:
//	    kind | from | count | holder or class | held | at | outcome | outputs | length, text
//	BeginPublish and SelectBatch instead have, after the kind:
//	    outputs | topic | partition | sequence | offsets | each as the distance to the previous one
//	if it has events: eventsFollow | the events, up to the end
//
// Fields that a kind does not use are left out.
func appendStep(dst []byte, s *Step) []byte {
	dst = binary.AppendUvarint(binary.AppendUvarint(dst, uint64(s.Number)), uint64(s.Number-s.Previous))
	for i := range s.Changes {
		c := &s.Changes[i]
		dst = append(dst, byte(c.Kind))
		if c.Kind == BeginPublish || c.Kind == SelectBatch {
			dst = appendOutboxBatch(dst, &c.Batch)
			continue
		}
		c.fields(func(v uint64) uint64 {
			dst = binary.AppendUvarint(dst, v)
			return v
		}, func(text string) string {
			dst = append(binary.AppendUvarint(dst, uint64(len(text))), text...)
			return text
		})
	}
	if len(s.Events) > 0 {
		dst = append(append(dst, eventsFollow), s.Events...)
	}
	return dst
}

// fields passes the fields that the kind uses through f and text, and keeps what they return.
func (c *Change) fields(f func(uint64) uint64, text func(string) string) {
	switch c.Kind {
	case Grant, End, Retry, Release, Hold, Reschedule, Extend:
		c.From, c.Count = protocol.Offset(f(uint64(c.From))), uint32(f(uint64(c.Count)))
	case Skip:
		c.From = protocol.Offset(f(uint64(c.From)))
	}
	switch c.Kind {
	case Grant:
		c.Holder = uint32(f(uint64(c.Holder)))
	case Hold, Unhold:
		c.Class = uint8(f(uint64(c.Class)))
	}
	switch c.Kind {
	case End, Retry, Release, Extend:
		c.Held = protocol.Lease(f(uint64(c.Held)))
	}
	switch c.Kind {
	case Retry, Park, Reschedule, Extend:
		c.At = int64(f(uint64(c.At)))
	}
	if c.Kind == End {
		c.Outcome, c.Outputs = Outcome(f(uint64(c.Outcome))), Outputs(f(uint64(c.Outputs)))
	}
	switch c.Kind {
	case End, Park, Wake, Hold, Unhold:
		c.Text = text(c.Text)
	}
}

func appendOutboxBatch(dst []byte, f *OutboxBatch) []byte {
	for _, v := range [...]uint64{
		uint64(f.Kind), uint64(f.To.Topic), uint64(f.To.Partition), uint64(f.Sequence), uint64(len(f.Offsets)),
	} {
		dst = binary.AppendUvarint(dst, v)
	}
	var last protocol.Offset
	for _, o := range f.Offsets {
		dst = binary.AppendUvarint(dst, uint64(o-last))
		last = o
	}
	return dst
}

// stepReader reads uvarints. After the first failure bad is set and everything reads as zero.
type stepReader struct {
	b   []byte
	bad bool
}

func (r *stepReader) uint(most uint64) uint64 {
	v, n := binary.Uvarint(r.b)
	if n <= 0 || v > most {
		r.bad, r.b = true, nil
		return 0
	}
	r.b = r.b[n:]
	return v
}

func (r *stepReader) text(most int) string {
	n := r.uint(uint64(most))
	if n > uint64(len(r.b)) {
		r.bad, r.b = true, nil
		return ""
	}
	text := string(r.b[:n])
	r.b = r.b[n:]
	return text
}

// parseStep reads what appendStep wrote. If it reports false, no part of the step may be applied.
func parseStep(b []byte) (s Step, ok bool) {
	const all = 1<<64 - 1
	r := stepReader{b: b}
	s.Number = protocol.Lease(r.uint(all))
	s.Previous = s.Number - protocol.Lease(r.uint(uint64(s.Number)))
	for len(r.b) > 0 && !r.bad {
		c := Change{Kind: ChangeKind(r.b[0])}
		r.b = r.b[1:]
		switch {
		case c.Kind == eventsFollow:
			s.Events = r.b
			return s, len(s.Events) > 0 && history.Valid(s.Events)
		case c.Kind == BeginPublish || c.Kind == SelectBatch:
			c.Batch = r.outboxBatch()
		case c.Kind == 0 || c.Kind > Extend:
			r.bad = true
		default:
			c.fields(func(uint64) uint64 { return r.uint(all) }, func(string) string { return r.text(MaxReasonBytes) })
		}
		if c.Count > MaxOps || uint64(c.From) > all-MaxOps {
			r.bad = true
		}
		s.Changes = append(s.Changes, c)
	}
	return s, !r.bad
}

func (r *stepReader) outboxBatch() (f OutboxBatch) {
	const all = 1<<64 - 1
	f.Kind = Outputs(r.uint(uint64(DeadLetter | Receipt | Forward)))
	f.To = protocol.TopicPartition{Topic: protocol.TopicID(r.uint(all)), Partition: protocol.Partition(r.uint(protocol.MaxPartitions))}
	f.Sequence = protocol.Sequence(r.uint(all))
	var last protocol.Offset
	for range r.uint(uint64(min(len(r.b), protocol.MaxBatchRecords))) {
		last += protocol.Offset(r.uint(all))
		f.Offsets = append(f.Offsets, last)
	}
	return f
}
