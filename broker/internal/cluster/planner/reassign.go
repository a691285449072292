package planner

import (
	"slices"

	"github.com/trunkline/trunkline/internal/xslices"
	"github.com/trunkline/trunkline/protocol"
)

// reassign takes each partition one move closer to the brokers that an operator has chosen. It replaces replicas before
// it adds or removes any, so their number stays between the old and the new one.
func (p *plan) reassign() {
	for _, x := range p.parts {
		if x.Reassignment == nil || p.touched[x.Shard] {
			continue
		}
		target, now := x.Reassignment.Target, x.Brokers()
		var remove protocol.BrokerID
		for _, id := range now { // a dead broker goes first, and the preferred leader last
			if !slices.Contains(target, id) && (remove == 0 || p.alive(remove)) {
				remove = id
			}
		}
		missing := xslices.Filter(target, func(id protocol.BrokerID) bool { return !slices.Contains(now, id) })
		if len(missing) == 0 && remove != 0 {
			p.begin(x, 0, remove, patient, "it is reassigned to brokers %v", target)
		}
		for _, b := range slices.Concat(p.fit, p.starved) {
			if slices.Contains(missing, b.ID) && p.begin(x, b.ID, remove, patient, "it is reassigned to brokers %v", target) {
				break
			}
		}
	}
}

// reassignments says how many reassignments cannot make their next move.
func (v *Preview) reassignments(p *plan) {
	if n := xslices.Count(p.parts, func(x partition) bool { return x.Reassignment != nil && !p.touched[x.Shard] }); n > 0 {
		v.note("The reassignments of %d partitions are waiting. Their new brokers must be active, answer and have room, and most replicas must answer.", n)
	}
}
