package replay

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/trunkline/trunkline/internal/archive"
	"github.com/trunkline/trunkline/internal/xslices"
)

// parked is what is known of a partition whose machine was closed to make room for others. Its files are durable.
type parked struct {
	generation uint32
	sealed     bool
}

// isAt reports whether a group is open or parked, and has exactly an archived state.
func (g *group) isAt(want archive.Group) bool {
	intact := g.rejected == nil && (g.parked != nil || g.isOpen())
	atIndex := g.Applied <= want.Index && want.Index <= g.Through
	return intact && atIndex && (want.Base == nil || want.Base.Generation <= g.generation())
}

func (g *group) park(ctx context.Context, cutMs int64) error {
	if g.failed || g.rejected != nil {
		_ = g.close() // its failure has been reported
		return nil
	}
	g.due = time.Time{} // This makes maintain free all space and take a checkpoint.
	if err := g.maintain(ctx, cutMs); err != nil {
		return err
	}
	state := &parked{g.partition.Generation(), g.partition.Sealed()}
	if err := g.close(); err != nil {
		return err
	}
	g.parked = state
	return nil
}

// turnSize returns how many of n groups are worked on at a time. The rest of the room is for those that keep changing.
func (r *Replayer) turnSize(n int) int {
	if limit := r.cfg.Limit.Replicas; limit > 0 && n > limit {
		return max(1, limit/2)
	}
	return max(1, n)
}

// makeRoom parks the groups that have been unused for longest, so that the given ones can be opened.
func (r *Replayer) makeRoom(ctx context.Context, cutMs int64, groups []*group) error {
	r.turns++
	for _, g := range groups {
		g.turn = r.turns
	}
	limit := r.cfg.Limit.Replicas
	if limit == 0 || len(r.groups) <= limit {
		return nil
	}
	var others []*group
	for _, g := range r.groups {
		if g.partition != nil && g.turn < r.turns {
			others = append(others, g)
		}
	}
	slices.SortFunc(others, func(a, b *group) int { return cmp.Or(cmp.Compare(b.turn, a.turn), cmp.Compare(a.shard, b.shard)) })
	staying := min(len(others), max(0, limit-len(groups)))
	return each(others[staying:], func(g *group) error { return g.park(ctx, cutMs) })
}

// inTurns calls f for as many of the partitions at a time as may be open.
func (r *Replayer) inTurns(ctx context.Context, cutMs int64, groups []*group, f func([]*group) error) error {
	for some := range slices.Chunk(groups, r.turnSize(len(groups))) {
		if err := r.makeRoom(ctx, cutMs, some); err != nil {
			return err
		}
		if err := f(some); err != nil {
			return err
		}
	}
	return nil
}

// beginPartitions applies the beginning of a timeline to the partitions that lack it.
func (r *Replayer) beginPartitions(ctx context.Context, t *archive.Timeline) error {
	lacking := xslices.Filter(r.partitions(), func(g *group) bool { return g.Through < t.FirstIndex() })
	return r.inTurns(ctx, t.TimeMs, lacking, func(some []*group) error {
		return each(some, func(g *group) error {
			if err := r.unpark(g); err != nil {
				return err
			}
			return g.begin(t)
		})
	})
}

// unpark fails unless the files still have the state that was parked.
func (r *Replayer) unpark(g *group) error {
	if g.isOpen() {
		return nil
	}
	applied := g.Applied
	if err := cmp.Or(g.open(r.cfg.Machine), g.rejected); err != nil {
		return err
	}
	if g.Applied != applied {
		return errBehind
	}
	return nil
}
