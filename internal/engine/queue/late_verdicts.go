package queue

import (
	"slices"

	"github.com/trunkline/trunkline/internal/engine/history"
	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// mayRepeat reports whether a verdict may be the one that has finished a message, sent again because its answer was
// lost. The state forgets the outcome of a final message, so checkRepeats has the last word on those.
func (q *queue) mayRepeat(o protocol.Offset, s *wire.Settlement) bool {
	j, _ := q.st.Job(o)
	switch {
	case !q.st.Final(o) && j.Outcome == 0, q.wasRevoked(o, s.Lease):
		return false
	case s.Verdict == wire.VerdictExtend: // Its worker still has a message that another one has finished, unless retention removed it.
		start, _ := q.p.Bounds()
		return o < start
	case q.st.Cancelled(o):
		return false
	}
	return j.Outcome == 0 || leadsTo(s.Verdict, history.Kind(j.Outcome))
}

// leadsTo reports whether a verdict can end a job in a certain way.
func leadsTo(v wire.Verdict, end history.Kind) bool {
	switch outcome := state.Outcome(end); v {
	case wire.VerdictAck, wire.VerdictForward:
		return outcome == state.Done || end == history.Forwarded
	case wire.VerdictReject:
		return outcome == state.Rejected
	default:
		return outcome == state.Exhausted || outcome == state.Expired
	}
}

// repeat is a verdict on some final messages, which it may have ended.
type repeat struct {
	verdict
	q     *queue
	final []protocol.Offset
}

// checkRepeats answers the repeats of one step. It reads the disk outside the event loop, and after the commit, so that the
// history has the outcomes. A message whose outcome is not kept passes, because a worker must be able to repeat a verdict.
func checkRepeats(all []repeat) {
	var offsets []protocol.Offset
	for _, r := range all {
		offsets = append(offsets, r.final...)
	}
	slices.Sort(offsets)
	q := all[0].q
	histories, err := readHistories(q.p, slices.Compact(offsets))
	for _, r := range all {
		if err != nil {
			r.complete(r.item, protocol.CodeUnavailable)
			continue
		}
		var stale staleRanges
		for _, o := range r.final {
			if last := histories[o][q.s.key.name].latest(); last.ended() && !leadsTo(r.item.Verdict, last.end.Kind) {
				stale.add(r.item, o)
			}
		}
		q.reportStale(r.verdict, stale)
		r.complete(r.item, 0)
	}
}

// staleRanges collects the messages on which a verdict has had no effect, in ascending order.
type staleRanges []wire.StaleJobs

func (r *staleRanges) add(s *wire.Settlement, o protocol.Offset) {
	if n := len(*r) - 1; n >= 0 && (*r)[n].From+protocol.Offset((*r)[n].Count) == o {
		(*r)[n].Count++
		return
	}
	*r = append(*r, wire.StaleJobs{Partition: s.Partition, From: o, Count: 1, Lease: s.Lease, Code: protocol.CodeStaleActivation})
}

func (q *queue) reportStale(v verdict, stale staleRanges) {
	for _, s := range stale {
		v.addStale(s)
	}
	if len(stale) > 0 {
		q.m.metrics.stale.Inc()
	}
}

// acceptsLate reports whether a verdict ends a message although its lease has expired. No other worker has taken the
// message since, so refusing the verdict would only run the job again.
func (i *item) acceptsLate(s *wire.Settlement) bool {
	ends := s.Verdict == wire.VerdictAck || s.Verdict == wire.VerdictReject || s.Verdict == wire.VerdictForward
	return ends && s.Lease != 0 && s.Lease == i.lapsed && i.state != statePublishing
}
