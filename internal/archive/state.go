package archive

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
)

// State describes all groups at one cut. It is immutable.
type State struct {
	Cut      *Cut
	Timeline *Timeline
	// Groups have their Base and Since. They have no Commands and no Check, and After equals Index.
	Groups map[uint64]Group
	// Partial says that Groups is unknown, because a cut is lost. The next full cut must bring all groups anew.
	Partial bool
	// CompleteMs is the result of [Archive.CompleteUntil], if the caller of [NewTimeline] has it.
	CompleteMs int64
}

// State returns the state at the cut seq, or at the latest if seq is 0.
func (a *Archive) State(ctx context.Context, seq uint64) (_ *State, err error) {
	if seq == 0 {
		if seq, err = a.Head(ctx); err != nil {
			return nil, err
		}
	}
	last, err := a.Cut(ctx, seq)
	if err != nil {
		return nil, err
	}
	s := &State{Groups: map[uint64]Group{}}
	if s.Timeline, err = a.TimelineOf(ctx, last); err != nil {
		return nil, err
	}
	for c, err := range a.cuts(ctx, Range{last.FullSeq, seq - 1}) {
		if err != nil {
			return nil, err
		}
		s.apply(c)
	}
	s.apply(last)
	return s, nil
}

// Tip returns what [NewTimeline] needs to know about the end of the archive, which excludes the groups. It succeeds even
// if the last cuts are damaged, so that an earlier one can be restored, and then assumes that they began a timeline.
func (a *Archive) Tip(ctx context.Context) (*State, error) {
	head, err := a.Head(ctx)
	if err != nil {
		return nil, err
	}
	s := new(State)
	if s.Cut, err = a.readable(ctx, 1, head); err != nil {
		return nil, err
	}
	if s.Timeline, err = a.TimelineOf(ctx, s.Cut); err != nil {
		return nil, err
	}
	if s.Cut.Seq != head {
		s.Cut.Seq, s.Cut.SealedFor = head, ""
		s.Cut.Generation++
		s.Timeline.Number++
	}
	return s, nil
}

// Next returns the state at the following cut, or at any full one of the same timeline or that begins a timeline.
func (s *State) Next(c *Cut) *State {
	next := &State{Timeline: s.Timeline, Partial: s.Partial, Groups: make(map[uint64]Group, len(s.Groups))}
	maps.Copy(next.Groups, s.Groups)
	next.apply(c)
	return next
}

func (s *State) apply(c *Cut) {
	s.Cut, s.Timeline = c, cmp.Or(c.Timeline, s.Timeline)
	if c.FullSeq == c.Seq {
		clear(s.Groups)
		s.Partial = false
	}
	for _, g := range c.Groups {
		g.After, g.Commands, g.Check, g.Base = g.Index, nil, nil, cmp.Or(g.Base, s.Groups[g.Shard].Base)
		s.Groups[g.Shard] = g
	}
	for _, shard := range c.Removed {
		delete(s.Groups, shard)
	}
}

// FirstNeeded returns the first cut that a restore of the state reads.
func (s *State) FirstNeeded() uint64 {
	first := s.Cut.FullSeq
	for _, g := range s.Groups {
		first = min(first, cmp.Or(g.Since, first))
	}
	return first
}

func sortedGroups(groups map[uint64]Group) []Group {
	return slices.SortedFunc(maps.Values(groups), func(a, b Group) int { return cmp.Compare(a.Shard, b.Shard) })
}

// Name returns the group's name for messages.
func (g Group) Name() string {
	if g.Topic == "" {
		return "the metadata"
	}
	return fmt.Sprintf("%s/%d", g.Topic, g.Partition)
}
