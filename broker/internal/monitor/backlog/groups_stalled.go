package backlog

import (
	"fmt"
	"time"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
	"github.com/trunkline/trunkline/protocol/wire"
)

const (
	// groupStalledAfter is Kafka's default for the time between two polls. It exceeds StalledAfter, because Connect
	// commits only once a minute.
	groupStalledAfter = 5 * time.Minute
	// unassignedAfter is how long a partition may have no member, as during a rebalance, before a stall has ended.
	unassignedAfter = time.Minute
	// rebalancingAfter is how long a series of rebalances may last. A single one may wait five minutes for a member.
	rebalancingAfter = 10 * time.Minute
	// emptyScanBytes bounds what one poll reads for a group, in search of a record behind its offset.
	emptyScanBytes = 16 << 10
)

// groupPosition is where a consumer group that has lag stands in a partition.
type groupPosition struct {
	committed protocol.Offset
	// The offsets below empty have no records for the group. Markers, aborts and compaction leave such offsets, and most
	// clients commit only after a record.
	empty      protocol.Offset
	hasRecord  bool // the batch at empty has one
	stalledFor time.Duration
	assigned   time.Time // when it last had a member for the partition
}

func (p *groupPosition) stalled() bool { return p != nil && p.stalledFor >= groupStalledAfter }

// watchGroup counts how long a group has kept its offset although it had a member, and records from from up to next.
func (w *Watcher) watchGroup(k cursorKey, l Log, o *wire.GroupOffset, from, next protocol.Offset, now time.Time) *groupPosition {
	p := w.positions[k]
	switch {
	case p == nil || p.committed != o.Offset:
		return &groupPosition{committed: o.Offset}
	case o.Consumer == "":
		if now.Sub(p.assigned) >= unassignedAfter {
			p.stalledFor = 0
		}
		return p
	case !p.hasRecord:
		p.findRecord(l, from, next)
	default:
		p.stalledFor += now.Sub(w.lastGroupPoll)
	}
	if p.assigned = now; p.stalled() {
		why := fmt.Sprintf("its offset is %d, its lag is %d, and its member is %.255q", o.Offset, l.Gaps().Count(from, next), o.Consumer)
		w.cfg.Problems.add(problemKey{protocol.ProblemGroupStalled, k}, problem{first: now.Add(-p.stalledFor), last: now, why: why})
	}
	return p
}

// findRecord continues the search for the group's next record.
func (p *groupPosition) findRecord(l Log, from, next protocol.Offset) {
	if p.empty = l.SkipAborted(max(p.empty, from)); p.empty >= next {
		return
	}
	batches, _ := l.Read(p.empty, emptyScanBytes, nil) // retention has passed it, or it is damaged, which whoever reads it reports
	for len(batches) > 0 && !p.hasRecord {
		h, err := batch.ParseHeader(batches)
		if err != nil {
			return
		}
		if p.hasRecord = h.Length > batch.HeaderSize; !p.hasRecord {
			p.empty, batches = h.Next(), batches[h.Length:]
		}
	}
}

// Rebalancing describes a consumer group that is in a series of rebalances.
type Rebalancing struct {
	Name        string
	For         time.Duration
	Generations int32
	Members     int
}

// watchRebalances reports the groups that rebalance without end.
func (w *Watcher) watchRebalances(now time.Time) {
	endless := map[string]bool{}
	for _, g := range w.cfg.Rebalancing() {
		if g.For < rebalancingAfter {
			continue
		}
		key := problemKey{protocol.ProblemGroupRebalancing, cursorKey{subscription: groupLabel(g.Name)}}
		why := fmt.Sprintf("generations in that time: %d; members now: %d", g.Generations, g.Members)
		w.cfg.Problems.add(key, problem{first: now.Add(-g.For), last: now, why: why})
		endless[key.subscription] = true
	}
	w.cfg.Problems.expire(now, func(k problemKey) bool { return k.kind == protocol.ProblemGroupRebalancing && !endless[k.subscription] })
}
