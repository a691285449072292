package queue

import (
	"github.com/trunkline/trunkline/internal/engine/offsetset"
	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// endingsPerGeneration bounds recentEndings. The offsets of a generation take a few kilobytes if they are close together.
const endingsPerGeneration = 1 << 14

// recentEndings has the outcomes of the latest messages that this leader has ended. The state forgets an outcome when
// its message becomes final.
type recentEndings struct {
	newer, older [state.Passed]offsetset.Set // by outcome
	count        int                         // in newer
}

func (e *recentEndings) add(o protocol.Offset, outcome state.Outcome) {
	if e.count == endingsPerGeneration {
		*e = recentEndings{older: e.newer}
	}
	e.newer[outcome].Add(o)
	e.count++
}

// outcomeOf returns how a finished message has ended, or 0 if that is no longer known.
func (q *queue) outcomeOf(o protocol.Offset) state.Outcome {
	if j, _ := q.st.Job(o); j.Outcome != 0 {
		return j.Outcome
	}
	if q.st.Cancelled(o) {
		return state.Cancelled
	}
	for outcome := range state.Passed {
		if q.endings.newer[outcome].Contains(o) || q.endings.older[outcome].Contains(o) {
			return outcome
		}
	}
	return 0
}

// mayRepeat reports whether a verdict may be the one that has finished a message, sent again because its answer was
// lost. It assumes so if the outcome is unknown, because a worker must be able to repeat a verdict to a new leader.
func (q *queue) mayRepeat(o protocol.Offset, s *wire.Settlement) bool {
	if j, _ := q.st.Job(o); !q.st.Final(o) && j.Outcome == 0 || q.wasRevoked(o, s.Lease) {
		return false
	}
	outcome := q.outcomeOf(o)
	switch s.Verdict {
	case wire.VerdictExtend: // Its worker still has a message that another one has finished, unless retention removed it.
		start, _ := q.p.Bounds()
		return o < start
	case wire.VerdictAck, wire.VerdictForward:
		return outcome == 0 || outcome == state.Done
	case wire.VerdictReject:
		return outcome == 0 || outcome == state.Rejected
	}
	return outcome == 0 || outcome == state.Exhausted || outcome == state.Expired
}

// acceptsLate reports whether a verdict ends a message although its lease has expired. No other worker has taken the
// message since, so refusing the verdict would only run the job again.
func (i *item) acceptsLate(s *wire.Settlement) bool {
	ends := s.Verdict == wire.VerdictAck || s.Verdict == wire.VerdictReject || s.Verdict == wire.VerdictForward
	return ends && s.Lease != 0 && s.Lease == i.lapsed && i.state != statePublishing
}
