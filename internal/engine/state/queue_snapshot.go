package state

import (
	"encoding/binary"
	"maps"

	"github.com/trunkline/trunkline/internal/engine/queuesnapshot"
	"github.com/trunkline/trunkline/protocol"
)

// Snapshot returns the queue as an export carries it. acks is the subscription's [State.JobAcks].
//
// An attempt in progress does not count, because its worker may only have prefetched the message. A job that a
// committed transaction has acknowledged is done. It owes a receipt, unless the importer finds that it asks for none.
func (q *Queue) Snapshot(acks map[protocol.Offset]bool) *queuesnapshot.Snapshot {
	s := queuesnapshot.New(0)
	s.Final, s.Cancelled = q.final.Clone(), q.cancelled.Clone()
	for _, f := range q.Batches() {
		s.InFlight += uint32(len(f.Offsets))
	}
	s.Final.AddRange(0, q.Floor)
	maps.Copy(s.Rescheduled, q.rescheduled)
	maps.Copy(s.Parked, q.parked)
	for o, j := range q.allJobs {
		switch {
		case j.Lease == 0:
		case acks[o]:
			j.Outcome, j.Outputs = Done, Receipt
		case j.Attempts <= 1:
			continue
		default:
			j.Attempts--
		}
		s.Jobs[o] = queuesnapshot.Job{
			Attempts: j.Attempts, RetryAt: j.At, Outcome: uint8(j.Outcome), Outputs: uint8(j.Outputs), Reason: q.reasons[o],
		}
	}
	return s
}

// QueueImport is [QueueOpen] for a queue that starts from an encoded snapshot. It is one operation, so that no leader
// can deliver or expire a message that the snapshot has finished. A subscription that is already shared stays as it is,
// which makes a repeat harmless, unless the partition is held.
//
// Result: 1 if the queue was created | how many messages have ended in the snapshot but not in the existing queue.
func QueueImport(subscription string, policy, snapshot []byte) Op {
	b := binary.BigEndian.AppendUint32(appendName(nil, subscription), uint32(len(policy)))
	return Op{codeQueueImport, append(append(b, policy...), snapshot...)}
}

func (s *State) queueImport(payload []byte) Result {
	d := decoder{b: payload}
	name, policy := string(d.bytes(int(d.u8()))), d.bytes(d.count(1))
	if d.err != nil {
		return Result{Code: protocol.CodeInvalidRequest}
	}
	snapshot, err := queuesnapshot.Decode(payload[d.at:])
	if err != nil || !validSnapshot(snapshot, s.Next) {
		return Result{Code: protocol.CodeInvalidRequest}
	}
	existing := s.cursors.queues[name]
	if existing != nil && !s.replacesQueue(existing, snapshot) {
		return Result{B: existing.countRevived(snapshot)}
	}
	if s.queuesFull() {
		return Result{Code: protocol.CodeLimitExceeded}
	}
	if existing != nil {
		s.cursorDelete([]byte(name))
	}
	if r := s.queueOpen(QueueOpen(name, 0, policy).payload); r.Code != 0 {
		return r
	}
	q := s.cursors.queues[name]
	q.restore(snapshot)
	s.cursors.byName[name].Offset = q.Floor
	return Result{A: 1}
}

// validSnapshot reports whether a queue on a log that ends at end can be in the state of a snapshot.
func validSnapshot(s *queuesnapshot.Snapshot, end protocol.Offset) bool {
	ended, waiting := s.Final.Clone(), 0
	for o, j := range s.Jobs {
		if o >= end || Outcome(j.Outcome) > Discarded || (j.Outcome == 0) != (j.Outputs == 0) {
			return false
		}
		if j.Outcome == 0 {
			waiting++
		} else if s.Cancelled.Contains(o) {
			ended.Add(o)
		}
	}
	for o := range s.Rescheduled {
		if o >= end {
			return false
		}
	}
	stray := s.Cancelled.Without(&ended)
	if !stray.Empty() || s.Final.CountFrom(end) != 0 {
		return false
	}
	// Messages that have ended without a worker can take a queue somewhat beyond MaxOpenJobs.
	jobsFit := waiting <= MaxRetries && len(s.Jobs)-waiting <= 2*MaxOpenJobs
	return jobsFit && len(s.Parked) <= MaxOpenJobs && len(s.Rescheduled) <= MaxRescheduled
}

// restore applies a snapshot to a new queue, in which the messages that retention has removed are already final.
func (q *Queue) restore(s *queuesnapshot.Snapshot) {
	for from, to := range q.final.Ranges() {
		s.Final.AddRange(from, to)
	}
	q.extended, q.final, q.cancelled, q.parked, q.rescheduled = true, s.Final, s.Cancelled, s.Parked, s.Rescheduled
	q.Floor = q.NextOpen(q.Floor)
	q.final.RemoveBelow(q.Floor)
	maps.DeleteFunc(q.rescheduled, func(o protocol.Offset, _ int64) bool { return q.Final(o) })
	for o, j := range s.Jobs {
		if q.Final(o) {
			continue
		}
		q.setJob(o, Job{At: j.RetryAt, Attempts: j.Attempts, Outcome: Outcome(j.Outcome), Outputs: Outputs(j.Outputs)})
		if j.Reason != "" {
			q.reasons[o] = j.Reason
		}
	}
}

// countRevived returns how many messages have ended in a snapshot but not in the queue.
func (q *Queue) countRevived(s *queuesnapshot.Snapshot) uint64 {
	revived := s.Final.Without(&q.final)
	n := revived.CountFrom(q.Floor)
	for o, j := range s.Jobs {
		if j.Outcome != 0 && !q.Final(o) && q.open[o].Outcome == 0 {
			n++
		}
	}
	return n
}
