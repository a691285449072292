package state

import (
	"encoding/binary"
	"errors"

	"github.com/trunkline/trunkline/internal/engine/offsetset"
	"github.com/trunkline/trunkline/internal/injected"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
	"github.com/trunkline/trunkline/protocol/wire"
)

// refusedAsFull is Result.B for a batch that a RefuseAppend has refused.
const refusedAsFull = 4

// ErrFull is the answer to a publish when a partition with queue retention has reached its size limit.
var ErrFull = protocol.Errorf(protocol.CodeLimitExceeded, "the partition is full, and its topic has queue retention: "+
	"publish again when the subscriptions have caught up, or raise the topic's size limit")

// ErrEarlierAttempt accompanies [ErrFull] if an earlier attempt to append the batch has had no answer, and may still
// arrive.
var ErrEarlierAttempt = errors.New("an earlier attempt may still arrive")

// IsFull reports whether an error is [ErrFull], which may have come from another broker. Other limits have the same
// code.
func IsFull(err error) bool {
	e, ok := errors.AsType[*protocol.Error](err)
	return ok && e.Code == ErrFull.Code && e.Message == ErrFull.Message
}

// SlowestCursor returns the subscription with the lowest cursor, and the offset below which every subscription is done.
// Without any subscription it returns "" and 0.
func (s *State) SlowestCursor() (subscription string, done protocol.Offset) {
	for name, c := range s.cursors.byName {
		slower := c.Offset < done || c.Offset == done && name < subscription // ties must not depend on map order
		if subscription == "" || slower {
			subscription, done = name, c.Offset
		}
	}
	return subscription, done
}

// FinishedBelow returns the offset to which queue retention may move the start.
func (s *State) FinishedBelow() protocol.Offset {
	_, done := s.SlowestCursor()
	unhandled := s.unhandled()
	if done == 0 && unhandled.NextAbsent(0) == 0 && s.Stable() > 0 && injected.Bug("bug.zero-cursor-is-unset") {
		done = s.Stable()
	}
	if first, ok := unhandled.First(); ok {
		return min(done, first)
	}
	return done
}

// Finished returns the offsets that queue retention may remove: some subscription has handled them, and none needs
// them.
func (s *State) Finished() offsetset.Set {
	done, unhandled := s.doneByAll(), s.unhandled()
	return done.Without(&unhandled)
}

// doneByAll returns the offsets that every subscription has handled or passed, and that are not removed yet. Without
// any subscription there are none.
func (s *State) doneByAll() (finished offsetset.Set) {
	if len(s.cursors.byName) == 0 {
		return finished
	}
	finished = offsetset.Range(s.Start, s.Stable())
	finished = finished.Without(&s.removed)
	for name, c := range s.cursors.byName {
		open := offsetset.Range(c.Offset, s.Next)
		if q := s.cursors.queues[name]; q != nil {
			open = open.Without(&q.final)
		}
		finished = finished.Without(&open)
	}
	return finished
}

// Removed returns the offsets whose records a replica may discard: those below the start, and the removed ranges.
func (s *State) Removed() offsetset.Set {
	removed := s.removed.Clone()
	removed.AddRange(0, s.Start)
	return removed
}

// HasRemovedRanges reports whether queue retention has removed records above the start.
func (s *State) HasRemovedRanges() bool { return !s.removed.Empty() }

// RemoveFinished moves the start towards an offset, and removes ranges above it. It never passes a cursor, and it skips
// a range unless all of it is in [State.Finished]: a seek or a new subscription may have come since the leader looked.
// Result: the start | 0.
func RemoveFinished(below protocol.Offset, ranges offsetset.Set) Op {
	return Op{codeRemoveFinished, ranges.Append(binary.BigEndian.AppendUint64(nil, uint64(below)))}
}

func (s *State) removeFinished(payload []byte) Result {
	var ranges offsetset.Set
	malformed := len(payload) < 8 || ranges.UnmarshalBinary(payload[8:]) != nil
	if malformed || s.compacts() {
		return Result{Code: protocol.CodeInvalidRequest}
	}
	if s.Held() {
		return s.refusedWhileImporting()
	}
	if !ranges.Empty() {
		var accepted offsetset.Set
		finished := s.Finished()
		for from, to := range ranges.Ranges() {
			if finished.NextAbsent(from) >= to {
				accepted.AddRange(from, to)
			}
		}
		s.removed = s.removed.Union(&accepted)
	}
	return s.setStart(SetStart(min(s.FinishedBelow(), protocol.Offset(binary.BigEndian.Uint64(payload)))).payload)
}

// setInLog reads a set whose offsets must lie within the log.
func (d *decoder) setInLog(s *State) offsetset.Set {
	set := d.set()
	if first, ok := set.First(); ok && first < s.Start || set.CountFrom(s.Next) > 0 {
		d.fail("a set of offsets is not within the log")
	}
	return set
}

// skipRemoved makes the removed ranges final in a new queue. It would otherwise hand out messages that only some
// replicas still have.
func (q *Queue) skipRemoved(removed *offsetset.Set) {
	if !removed.Empty() {
		q.extended, q.final = true, removed.Clone()
		q.skip(q.Floor)
	}
}

// RefuseAppend takes the place of [Append] while the partition is full, and carries only the header of the batch. The
// leader cannot refuse by itself: the batch may repeat one that is in the log or on its way there, and its producer
// must then learn the offset. Result: that of Append for a repeated batch, and otherwise the refusal [ErrFull].
func RefuseAppend(b []byte) Op { return Op{codeRefuseAppend, b[:min(len(b), batch.HeaderSize)]} }

func (s *State) refuseAppend(payload []byte) Result {
	h, err := batch.ParseHeader(payload)
	if err != nil {
		return Result{Code: protocol.CodeInvalidRequest}
	}
	full := Result{Code: protocol.CodeLimitExceeded, B: refusedAsFull}
	p := s.producers.find(h.Producer, h.ProducerEpoch)
	if p == nil {
		return full
	}
	repeats := h.BaseSequence < p.next
	if h.HasKafkaSequence() {
		repeats = s.isDuplicate(&h)
	}
	if !repeats {
		return full
	}
	var r Result
	if !s.concernsTransaction(&h) {
		p, r, _ = s.admit(&h)
	} else if t, refused := s.transactionOf(&h); t == nil {
		return refused
	} else {
		p, r = s.admitTo(t, &h)
	}
	if p != nil {
		return full
	}
	return r
}

// PreparedBatches returns the batches that a [TransactionPrepare] publishes. One that only acknowledges
// must get through a full partition, because it makes room.
func (o Op) PreparedBatches() [][]byte {
	d := decoder{b: o.payload}
	d.transaction()
	d.u64()
	var part wire.TransactionPart
	if o.code != codeTransactionPrepare || d.err != nil || part.Decode(d.b[d.at:]) != nil {
		return nil
	}
	return part.Batches
}

// fullErr describes the refusal of a RefuseAppend, and returns nil for all other results.
func (r Result) fullErr(o Op) *protocol.Error {
	if o.code != codeRefuseAppend || r.Code == 0 || r.B != refusedAsFull {
		return nil
	}
	return new(*ErrFull)
}
