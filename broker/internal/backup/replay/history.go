package replay

import (
	"context"
	"errors"
	"iter"
	"maps"
	"math"
	"slices"

	"github.com/trunkline/trunkline/internal/archive"
)

// maxFollowed bounds the cuts that are kept in memory, so that a standby reads each of them only once.
const maxFollowed = 64

// timelineIndexes is how many Raft indexes each timeline has.
var timelineIndexes = (&archive.Timeline{Number: 1}).FirstIndex()

var errBehind = errors.New("the archive does not have the commands that follow the local copy")

// history is the sequence of cuts that leads to a target.
type history struct {
	archive *archive.Archive
	target  *archive.State
	// before, if set, is a recent state on that sequence, and recent are the cuts after it.
	before *archive.State
	recent []*archive.Cut
}

func (r *Replayer) historyOf(ctx context.Context, seq uint64) (_ *history, err error) {
	if r.pending != nil && r.pending.target.Cut.Seq == seq {
		return r.pending, nil
	}
	h := &history{archive: r.cfg.Archive}
	if s := r.reached; s != nil && s.Cut.Seq <= seq && seq <= s.Cut.Seq+maxFollowed {
		if err := h.follow(ctx, s, seq); h.target != nil || err != nil && !archive.IsDamage(err) {
			return h, err
		}
	}
	h.target, err = h.archive.State(ctx, seq)
	return h, err
}

// follow sets the target if it descends from before.
func (h *history) follow(ctx context.Context, before *archive.State, seq uint64) error {
	s := before
	for c, err := range h.archive.Replay(ctx, before.Cut.Seq+1, seq) {
		if err != nil || c.Timeline == nil && !c.Follows(s.Cut) || c.Timeline != nil && c.Timeline.Parent != s.Cut.Seq {
			return err
		}
		s, h.recent = s.Next(c), append(h.recent, c)
	}
	h.before, h.target = before, s
	return nil
}

// cuts yields the cuts from a number on, and possibly some earlier ones.
func (h *history) cuts(ctx context.Context, from uint64) iter.Seq2[*archive.Cut, error] {
	if h.before == nil || from <= h.before.Cut.Seq {
		return h.archive.Replay(ctx, from, h.target.Cut.Seq)
	}
	return func(yield func(*archive.Cut, error) bool) {
		for _, c := range h.recent {
			if !yield(c, nil) {
				return
			}
		}
	}
}

// fullCuts yields cuts that list all groups, going back at doubling distances for as long as the archive has them.
func (h *history) fullCuts(ctx context.Context) iter.Seq2[*archive.Cut, error] {
	return func(yield func(*archive.Cut, error) bool) {
		c, oldest := h.target.Cut, h.target.Cut.Oldest
		for distance := uint64(1); c.FullSeq < c.Seq || c.Seq > oldest; {
			seq := c.FullSeq
			if c.Timeline != nil {
				seq = c.Timeline.Parent
			} else if seq == c.Seq {
				seq, distance = max(c.Seq-min(c.Seq, distance), c.TimelineSeq, oldest), 2*distance+maxFollowed
			}
			var err error
			if c, err = h.archive.Cut(ctx, seq); err != nil {
				if !archive.IsDamage(err) {
					yield(nil, err)
				}
				return
			}
			if c.FullSeq == c.Seq && !yield(c, nil) {
				return
			}
		}
	}
}

// locate finds the first cut that each group must replay, and rejects those that cannot continue.
func (h *history) locate(ctx context.Context, groups []*group) error {
	unknown := map[uint64]*group{}
	for _, g := range groups {
		want := h.target.Groups[g.shard]
		switch g.from = 0; {
		case g.rejected != nil, g.Through >= want.Index:
		case g.Through == 0 || g.replace || want.Since == 0 && hasBase(g, want):
			g.from = want.Since
		case h.before != nil && h.before.Groups[g.shard].Index <= g.Through:
			g.from = h.before.Cut.Seq + 1
		default:
			unknown[g.shard] = g
		}
	}
	if len(unknown) == 0 {
		return nil
	}
	for c, err := range h.fullCuts(ctx) {
		if err != nil {
			return err
		}
		positions := byShard(c)
		for shard, g := range unknown {
			if want := h.target.Groups[shard]; hasBase(g, want) && want.Since >= c.Seq {
				g.from = want.Since
			} else if positions[shard].After <= g.Through {
				g.from = c.Seq
			}
		}
		if maps.DeleteFunc(unknown, func(_ uint64, g *group) bool { return g.from > 0 }); len(unknown) == 0 {
			break
		}
	}
	for shard, g := range unknown {
		if want := h.target.Groups[shard]; hasBase(g, want) {
			g.from = want.Since
		} else {
			g.rejected = errBehind
		}
	}
	return nil
}

// hasBase reports whether a group's state includes the base from which a restore would begin.
func hasBase(g *group, want archive.Group) bool {
	return want.Base == nil || g.Through >= want.Base.Index
}

func byShard(c *archive.Cut) map[uint64]archive.Group {
	groups := make(map[uint64]archive.Group, len(c.Groups))
	for _, g := range c.Groups {
		groups[g.Shard] = g
	}
	return groups
}

// ending says where the history leaves a timeline: at the After of each group.
type ending struct {
	cut     uint64 // the last one in that timeline
	below   uint64 // the indexes of later timelines begin here
	planned bool
	groups  map[uint64]archive.Group
}

// endings returns the endings of the history's timelines that are not pruned, oldest first. The last is the target.
func (h *history) endings(ctx context.Context) ([]ending, error) {
	endings := []ending{{cut: h.target.Cut.Seq, below: math.MaxUint64, groups: h.target.Groups}}
	for seq := h.target.Cut.TimelineSeq; seq > 1; {
		c, err := h.archive.Cut(ctx, seq)
		if archive.IsDamage(err) {
			break
		} else if err != nil {
			return nil, err
		}
		if seq = c.TimelineSeq; c.Timeline != nil {
			seq = c.Timeline.Parent
			endings = append(endings, ending{seq, c.Timeline.FirstIndex(), !c.Timeline.Forced, byShard(c)})
		}
	}
	slices.Reverse(endings)
	return endings, nil
}

// leaves reports whether a group may have commands that are not in the history. If so, it also returns the last cut
// that both have in common, or 0 if there is none or it is not known.
func (g *group) leaves(endings []ending) (fork uint64, left bool) {
	last := max(g.Applied, g.Journal)
	for _, e := range endings {
		at, listed := e.groups[g.shard]
		if !listed || g.Applied >= e.below {
			continue
		}
		if g.Applied/timelineIndexes != at.After/timelineIndexes {
			return 0, last > 0 // its timeline was abandoned or pruned
		}
		if e.planned { // the commands that follow a seal change nothing
			return e.cut, g.Applied > at.After && !g.sealed
		}
		return e.cut, last > at.After
	}
	return 0, last > 0
}

// discardForked discards the groups that are not on the history.
func (r *Replayer) discardForked(ctx context.Context, h *history) error {
	groups := slices.DeleteFunc(r.all(), func(g *group) bool { return g.extent == extent{} })
	if len(groups) == 0 {
		return nil
	}
	endings, err := h.endings(ctx)
	if err != nil {
		return err
	}
	abandoned, err := h.abandoned(ctx)
	if err != nil {
		return err
	}
	for _, g := range groups {
		fork, left := g.leaves(endings)
		if !left {
			continue
		}
		if at, listed := abandoned[g.shard]; listed && g.isWithin(at) {
			g.former = false
		}
		if err := r.discard(g, fork); err != nil {
			return err
		}
	}
	return nil
}
