package queue

import (
	"math/rand/v2"

	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/internal/failpoint"
	"github.com/trunkline/trunkline/internal/injected"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// validateSettlement returns an error for a malformed settlement.
func validateSettlement(s *wire.Settlement) error {
	switch {
	case s.Count == 0 || s.Count > maxCredit || s.From+protocol.Offset(s.Count) < s.From:
		return protocol.Errorf(protocol.CodeInvalidRequest, "a settlement of %d messages from %d on", s.Count, s.From)
	case s.Verdict < wire.VerdictAck || s.Verdict > wire.VerdictForward:
		return protocol.Errorf(protocol.CodeInvalidRequest, "verdict %d is not known", s.Verdict)
	case s.Verdict == wire.VerdictForward && !forwardable(s.Text):
		return protocol.Errorf(protocol.CodeInvalidName, "a message cannot be forwarded to %.64q", s.Text)
	case len(s.Text) > wire.MaxVerdictText:
		return protocol.Errorf(protocol.CodeInvalidRequest, "a text of %d bytes, at most %d are allowed", len(s.Text), wire.MaxVerdictText)
	}
	return nil
}

// settle applies a worker's verdict. Messages that the worker does not hold are reported to it as stale.
func (q *queue) settle(v verdict) {
	s := v.item
	gaps := q.p.Gaps()
	var stale staleRanges
	var repeated []protocol.Offset
	for o := s.From; o < s.From+protocol.Offset(s.Count); o++ {
		if q.mayRepeat(o, s) && gaps.Skip(o) == o { // Messages in a gap are lost.
			if q.st.Final(o) && s.Verdict != wire.VerdictExtend {
				repeated = append(repeated, o)
			}
			continue
		}
		var i *item
		if j, _ := q.st.Job(o); q.items[o] != nil || j.Lease == s.Lease && s.Lease != 0 {
			i = q.findItem(o)
		}
		if i != nil && i.leasedUnder(s.Lease) {
			// The worker repeats a verdict that a transaction holds up, and the verdict counts after an abort.
			if s.Verdict != wire.VerdictExtend && q.inTransaction(o) {
				v.addStale(wire.StaleJobs{Partition: s.Partition, From: o, Count: 1, Lease: s.Lease, Code: protocol.CodeUnavailable})
			} else {
				q.applyVerdict(i, s, v.w)
			}
			continue
		}
		if i != nil && i.acceptsLate(s) {
			delete(q.revoked, leaseKey{o, s.Lease}) // The verdict can be repeated like any other.
			q.applyVerdict(i, s, v.w)
			continue
		}
		stale.add(s, o)
	}
	q.reportStale(v, stale)
	if s.Verdict == wire.VerdictExtend && s.Millis == wire.NoMillis { // a renewal promises no more than the grant did
		v.complete(s, 0)
		return
	}
	if len(repeated) > 0 {
		q.repeats = append(q.repeats, repeat{v, q, repeated})
	} else {
		q.verdicts = append(q.verdicts, v)
	}
	q.flush = q.flush || v.flush
}

func (q *queue) applyVerdict(i *item, s *wire.Settlement, by *Worker) {
	now := q.m.steadyMillis()
	switch s.Verdict {
	case wire.VerdictAck:
		if i.onlyPassed {
			q.finishWithOutputs(i, state.Passed, 0, "")
			return
		}
		q.finish(i, state.Done, "")
	case wire.VerdictNack:
		i.leaseExpired, i.suspect = false, false
		q.retry(i, now, s.Millis, s.Text)
	case wire.VerdictReturn:
		q.release(i, now, 0)
	case wire.VerdictReject:
		if protocol.IsGroupQueue(q.s.key.name) { // the member could not send it to its client, so nobody has handled it
			q.finishWithOutputs(i, state.Passed, 0, "")
			return
		}
		q.finish(i, state.Rejected, s.Text)
	case wire.VerdictForward:
		q.finishWithOutputs(i, state.Done, state.Forward, s.Text) // the next subscription sends the receipt
		q.m.metrics.ended.WithLabelValues(state.Done.String()).Inc()
	case wire.VerdictExtend:
		j, _ := q.st.Job(i.offset)
		ms := max(q.leaseMillis(by), int64(j.LeaseMillis)) // A renewal never shortens a lease.
		if s.Millis != wire.NoMillis {
			ms = int64(min(s.Millis, uint64(MaxLease.Milliseconds())))
		}
		q.extendLease(i, ms)
		q.recordLease(i, ms)
		i.progress = max(i.progress, progressOf(s.Text))
		if i.owner != by { // the worker has returned on a new stream or to a new leader
			q.s.transferLease(by, i.owner)
			i.owner = by
		}
	case wire.VerdictPark:
		i.leaseExpired, i.suspect = false, false
		q.park(i, now, s.Millis)
	}
}

// finish ends a message. If it has outputs it is not final yet, but the next message of its key is unblocked.
func (q *queue) finish(i *item, outcome state.Outcome, reason string) {
	q.finishWithOutputs(i, outcome, q.outputsFor(i, outcome), reason)
	q.m.metrics.ended.WithLabelValues(outcome.String()).Inc()
}

// outputsFor returns the outputs that a message needs for an outcome.
func (q *queue) outputsFor(i *item, outcome state.Outcome) (outputs state.Outputs) {
	switch {
	case outcome != state.Rejected && outcome != state.Exhausted, !q.keepsFailedJobs():
	case outcome == state.Exhausted && i.leaseExpired && injected.Bug("bug.no-letter-after-expiry"):
	case i.wouldLoop && !q.leadsToDefault(detourRoute):
		q.m.metrics.outputs.WithLabelValues("circle").Inc()
	default:
		outputs |= state.DeadLetter
	}
	if i.receiptTo != "" {
		outputs |= state.Receipt
	}
	return outputs
}

// finishWithOutputs ends a message with the given outputs.
func (q *queue) finishWithOutputs(i *item, outcome state.Outcome, outputs state.Outputs, text string) {
	c := state.Change{Kind: state.End, From: i.offset, Count: 1, Held: i.lease, Outcome: outcome, Outputs: outputs}
	if outputs != 0 {
		c.Text = text
	}
	if outcome != state.Passed {
		q.s.counters.outcomes[outcome].Add(1)
		q.recordEnd(i, outcome, outputs, text) // The change makes the state forget the attempts.
	}
	q.addChange(c)
	q.endLease(i)
	if outputs == 0 {
		q.removeItem(i)
		return
	}
	q.dequeue(i)
	q.addOutputs(i, outputs)
}

// retry schedules another attempt of a message if the policy allows one. Otherwise the message ends with reason.
func (q *queue) retry(i *item, now int64, after uint64, reason string) {
	if q.policy.MaxAttempts > 0 && i.attempts >= q.policy.MaxAttempts {
		failpoint.Hit("jobAttemptsExhausted")
		q.finish(i, state.Exhausted, reason)
		return
	}
	if i.expired(now) {
		q.finish(i, state.Expired, reason)
		return
	}
	if after == wire.NoMillis {
		after = q.backoff(i.attempts)
	}
	i.due = now + int64(min(after, 1<<50)) // some thousand years
	q.addChange(state.Change{Kind: state.Retry, From: i.offset, Count: 1, Held: i.lease, At: i.due})
	q.recordFailure(i, reason)
	q.m.metrics.retried.Inc()
	q.s.counters.retries.Add(1)
	q.endLease(i)
	q.schedule(i, now)
}

// backoff returns how many milliseconds a message waits after a number of attempts. It varies the delay by up to a fifth
// within the bounds of the policy, so that messages which have failed together do not return together.
func (q *queue) backoff(attempts uint32) uint64 {
	least, most := uint64(q.policy.MinDelayMillis), uint64(q.policy.MaxDelayMillis)
	d := min(least<<min(attempts-1, 31), most)
	from, to := max(d-d/5, min(least, d)), min(d+d/5, most)
	return from + rand.N(to-from+1)
}

// release gives a message back without counting the attempt. Under this leader it is not delivered again before due, in
// Unix ms.
func (q *queue) release(i *item, now, due int64) {
	q.addChange(state.Change{Kind: state.Release, From: i.offset, Count: 1, Held: i.lease})
	i.attempts--
	i.due = due
	q.endLease(i)
	if i.expired(now) {
		q.expired.Add(i.offset)
	}
	if i.deliverAt > now && i.attempts == 0 { // it was pregranted, and does not hold up its key
		q.dequeue(i)
	}
	q.schedule(i, now)
}
