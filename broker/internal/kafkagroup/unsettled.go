package kafkagroup

import (
	"time"

	"github.com/trunkline/trunkline/broker/internal/kafkagroup/grouprecord"
)

// settledAfter is how long a group must stay stable for a series of rebalances to end.
const settledAfter = 30 * time.Second

// Unsettled describes a group that is in a series of rebalances. A new coordinator counts from its takeover.
type Unsettled struct {
	Name        string
	For         time.Duration
	Generations int32 // that have begun in this time
	Members     int
}

// rebalances is the beginning of a group's latest series of rebalances.
type rebalances struct {
	since      time.Time
	generation int32
}

// settled reports whether the group has no members, or has been stable for settledAfter.
func (g *group) settled() bool {
	stableFor := g.s.c.cfg.Now().UnixMilli() - g.StateTime
	return g.State == grouprecord.Empty ||
		g.State == grouprecord.Stable && (g.series.since.IsZero() || stableFor >= settledAfter.Milliseconds())
}

func (g *group) beginSeries() { g.series = rebalances{time.Now(), g.Generation} }

// Unsettled returns the groups that this broker coordinates and that are in a series of rebalances.
func (c *Coordinator) Unsettled() (all []Unsettled) {
	for _, s := range c.stores.Running() {
		s.eachGroup(func(g *group) {
			if !g.settled() {
				all = append(all, Unsettled{g.name, time.Since(g.series.since), g.Generation - g.series.generation, len(g.members)})
			}
		})
	}
	return all
}
