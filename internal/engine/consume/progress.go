package consume

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/trunkline/trunkline/protocol"
)

// progressStep is how many streams get a progress report at the same moment. Each report causes packets and an
// acknowledgement, so thousands at once would delay the records of all clients.
const progressStep = 8

// progressRound spreads one report for each attached stream over ProgressInterval.
type progressRound struct {
	pending  []*streamQueue
	pause    time.Duration   // between two steps
	pos      protocol.Offset // of the dispatcher when the round began
	reported bool
}

// reportProgress makes the next streams of a round deliver up to the position, if necessary with a batch without records.
// It detaches those that have not done so since the last round, and reports whether it must be called again.
func (d *dispatcher) reportProgress(r *progressRound) (again bool) {
	d.mu.Lock()
	defer d.unlockAndWake()
	if len(r.pending) == 0 {
		// The order is the same in each round, so that every stream has about the whole interval to respond.
		all := slices.SortedFunc(maps.Keys(d.attached), func(a, b *streamQueue) int { return cmp.Compare(a.number, b.number) })
		steps := max(1, (len(all)+progressStep-1)/progressStep)
		*r = progressRound{pending: all, pause: d.m.cfg.ProgressInterval / time.Duration(steps), pos: d.pos}
	}
	step := r.pending[:min(len(r.pending), progressStep)]
	for _, q := range step {
		switch {
		case !q.attached:
		case q.stalled:
			q.evict()
		case q.records > 0 || q.delivered < d.pos:
			q.stalled, r.reported = true, true
			q.signal()
		}
	}
	clear(step)
	r.pending = r.pending[len(step):]
	return len(r.pending) > 0 || r.reported || r.pos != d.pos
}
