package queue

import (
	"time"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/attr"
)

// Brokers accept a job only if it is due within the retention, but the retention can be shortened afterwards. For a job
// that it would then remove too early, it counts from the delivery time instead. The log can lose only its beginning, so
// the records after such a job stay too. An eviction spares nothing.

// examineRemoval advances through the messages that retention asks for, up to the first one that it must spare.
func (q *queue) examineRemoval() {
	r := &q.removal
	r.mu.Lock()
	from, below, maxAge := r.examined, r.below, r.maxAge
	needed := from < below && !r.spares && r.activation == q.index.activation
	r.mu.Unlock()
	if !needed {
		return
	}
	o, spares, budget := q.st.NextOpen(from), false, q.newBudget()
	for ; o < below && budget.spend(); o = q.st.NextOpen(o + 1) {
		if p, err := q.cache.get(o); err == nil && p != nil {
			spares = q.mustSpare(o, p.header.AppendTime, maxAge)
		} else { // A damaged record must not stop retention for ever.
			spares = q.scheduled.offsets.Contains(o)
		}
		if spares {
			break
		}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.examined == from && r.below == below && r.maxAge == maxAge { // The request may have been replaced.
		r.examined, r.spares = o, spares
	}
}

// mustSpare reports whether a message's delay outlasts the retention, and workers have not had that long to run it.
func (q *queue) mustSpare(o protocol.Offset, appendedAt int64, maxAge uint64) bool {
	now := q.m.clocks()
	due := now.ToWall(q.deliveryTime(o))
	if q.hasEnded(o) || attr.CheckDelay(due-appendedAt, maxAge) == nil || now.Wall-due >= int64(maxAge) {
		return false
	}
	q.m.sparedLog.Do(func() {
		q.m.cfg.Log.Warn("retention keeps a scheduled job and all later records, because the job's delay outlasts it; "+
			"cancel the job to free them", "partition", q.tp, "subscription", q.s.key.name, "offset", o, "due", time.UnixMilli(due).UTC())
	})
	return true
}
