package archive

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/trunkline/trunkline/internal/objectstore"
)

const (
	// fullEvery bounds the number of cuts that [Archive.State] reads.
	fullEvery = 64
	maxGaps   = 16
	// levelRelease05 is meta.LevelRelease05.
	levelRelease05 = 10
	// recheckAfter is the pause after which a writer makes sure that its next name is not free merely because it was pruned.
	recheckAfter = 10 * time.Second
)

// Append publishes the cut after prev, and returns the new state. The first cut of an archive has a Timeline, and prev is
// then nil. The error wraps ErrConflict if another writer was first. After any error the cut may still appear, so the
// caller must expect a conflict and then read the state again.
//
// The caller lists only the groups that have changed, and at most one of Gaps. Append sets the numbers and each Since,
// and keeps Oldest, MaxOffset and Generation from decreasing, and TimeMs too unless the gap steps back. Any FullSeq but 0
// asks for a full cut.
func (a *Archive) Append(ctx context.Context, prev *State, c Cut) (_ *State, err error) {
	if (prev == nil) != (c.Timeline != nil) {
		return nil, errors.New("archive: exactly the first cut must have a timeline")
	}
	if prev == nil {
		prev = &State{Cut: &Cut{TimelineSeq: 1, FullSeq: 1, Oldest: 1}}
	}
	full := c.FullSeq != 0
	c.follow(prev.Cut)
	c.Deleted, c.LastDeletion = prev.topicsOf(c.Removed), prev.Cut.latestDeletion()
	due := c.Seq-c.FullSeq >= fullEvery || c.Oldest > c.FullSeq // An expired full cut would keep all later ones.
	if full || due && !prev.Partial {
		c.FullSeq, c.TimelineCopy = c.Seq, prev.Timeline
	}
	if c.Groups, err = prev.continueGroups(&c); err != nil {
		return nil, err
	}
	if c.Seq == 1 || time.Since(prev.Cut.Time()).Abs() > recheckAfter {
		err = a.checkHead(ctx, prev.Cut.Seq)
	} else if _, err = a.get(ctx, CutName(prev.Cut.Seq), 0, 1); errors.Is(err, ErrMissing) {
		err = fmt.Errorf("%w: %w", ErrConflict, err) // the store was emptied, or has returned to an older state
	}
	if err != nil {
		return nil, err
	}
	if err := a.Publish(ctx, &c); err != nil {
		return nil, err
	}
	return prev.Next(&c), nil
}

// follow sets what a cut inherits from the one before it.
func (c *Cut) follow(prev *Cut) {
	c.Seq, c.TimelineSeq, c.FullSeq = prev.Seq+1, prev.TimelineSeq, prev.FullSeq
	c.PreviousMs, c.ClockSteps, c.Oldest = prev.TimeMs, prev.ClockSteps, max(c.Oldest, prev.Oldest)
	if slices.ContainsFunc(c.Gaps, Gap.StepsBack) {
		c.ClockSteps++
	} else {
		c.TimeMs = max(c.TimeMs, prev.TimeMs)
	}
	c.MaxOffset, c.Generation = max(c.MaxOffset, prev.MaxOffset), max(c.Generation, prev.Generation)
	c.Gaps = slices.Concat(prev.Gaps, c.Gaps)
	for i := len(prev.Gaps); i < len(c.Gaps); i++ {
		c.Gaps[i].Cut = c.Seq
	}
	c.Gaps = c.Gaps[max(0, len(c.Gaps)-maxGaps):]
}

// continueGroups returns the groups that the next cut must list.
func (s *State) continueGroups(c *Cut) (_ []Group, err error) {
	groups := map[uint64]Group{}
	for _, g := range c.Groups {
		if g.Since, err = s.since(g); err != nil {
			return nil, fmt.Errorf("archive: cut %d, %s: %w", c.Seq, g.Name(), err)
		}
		groups[g.Shard] = g
	}
	if c.FullSeq == c.Seq {
		for shard, old := range s.Groups {
			if g, changed := groups[shard]; changed {
				g.Base = cmp.Or(g.Base, old.Base)
				groups[shard] = g
			} else if !slices.Contains(c.Removed, shard) {
				groups[shard] = old
			}
		}
	}
	return sortedGroups(groups), nil
}

// since checks that g can be restored as part of the next cut, and returns its Since.
func (s *State) since(g Group) (uint64, error) {
	old, next := s.Groups[g.Shard], s.Cut.Seq+1
	for _, r := range g.Commands {
		if n, _ := numberOf(commandsDir, r.Object); n <= s.Cut.firstUpload() {
			return 0, fmt.Errorf("its commands were uploaded for cut %d", n)
		}
	}
	switch b := g.Base; {
	case g.Index < g.After || g.After != old.Index && (b == nil || b.Index < g.After):
		return 0, fmt.Errorf("the commands (%d, %d] continue neither index %d nor a base", g.After, g.Index, old.Index)
	case b == nil && len(g.Commands) == 0:
		return old.Since, nil
	case b == nil:
		return cmp.Or(old.Since, next), nil
	case b.Index > g.Index:
		return 0, fmt.Errorf("the base at index %d is ahead of index %d", b.Index, g.Index)
	case b.Begun < s.Cut.firstUpload():
		return 0, fmt.Errorf("the base was begun at cut %d, but Cut.Uploading has not protected it", b.Begun)
	case b.Index == g.Index:
		return 0, nil
	case b.Index >= g.After:
		return next, nil
	default:
		return min(b.Begun+1, next), nil
	}
}

// Protects reports whether the next cut may use an upload that began after the cut begun.
func (c *Cut) Protects(begun uint64) bool { return begun >= c.firstUpload() }

// firstUpload returns the lowest Begun that the bases of later cuts can have. An upload may have begun while this cut
// was being published.
func (c *Cut) firstUpload() uint64 {
	return max(min(c.Seq, cmp.Or(c.Uploading, c.Seq)), 1) - 1
}

// Publish creates a complete cut, such as the result of [NewTimeline]. Its errors are those of [Archive.Append].
func (a *Archive) Publish(ctx context.Context, c *Cut) error {
	name := CutName(c.Seq)
	data, err := a.encode(name, c)
	if err != nil {
		return err
	}
	if err = a.create(ctx, name, data); !errors.Is(err, objectstore.ErrExists) {
		return err
	}
	stored, err := a.get(ctx, name, 0, 0) // the store's client may have repeated a request that had succeeded
	if err == nil && !bytes.Equal(stored, data) {
		return fmt.Errorf("cut %d: %w", c.Seq, ErrConflict)
	}
	return err
}

// NewTimeline returns the cut that begins a timeline from parent, after the archive's latest state head. A promotion
// publishes that cut, and a copy only applies its Timeline.
//
// The caller sets the Site, Members and TimeMs of t, and may set its ID, RevokedThrough, Forced and PausesRetention.
// The timeline is forced anyway unless parent is the latest cut and is sealed for that site.
func NewTimeline(head, parent *State, t Timeline) (*Cut, error) {
	if parent.Cut.Seq < head.Cut.Oldest {
		return nil, fmt.Errorf("cut %d: %w", parent.Cut.Seq, ErrPruned)
	}
	c := &Cut{TimeMs: t.TimeMs, Timeline: &t, Level: parent.Cut.Level, LeaseMs: head.Cut.LeaseMs, Groups: sortedGroups(parent.Groups)}
	completeMs := max(head.Cut.TimeMs, head.CompleteMs)
	if head.Cut.SealedFor == "" && c.TimeMs > completeMs { // The previous site may have gone on.
		c.Gaps = []Gap{{FromMs: completeMs, ToMs: c.TimeMs}}
	}
	c.follow(head.Cut)
	c.TimelineSeq, c.FullSeq, c.LastDeletion = c.Seq, c.Seq, parent.Cut.latestDeletion()
	t.Cluster, t.ID, t.Number = head.Timeline.Cluster, cmp.Or(t.ID, rand.Text()), head.Timeline.Number+1
	t.Parent, t.ParentTimeMs = parent.Cut.Seq, parent.Cut.TimeMs
	t.Forced = t.Forced || parent.Cut.Seq != head.Cut.Seq || t.Site == "" || head.Cut.SealedFor != t.Site
	t.PausesRetention = c.Level >= levelRelease05 && (t.PausesRetention || parent.Cut.Seq != head.Cut.Seq)
	if t.Forced {
		c.Generation++
		t.WaitMs = head.Cut.LeaseMs
		t.Reserved = c.Level >= levelRelease05 && parent.Cut.Seq == head.Cut.Seq && parent.Cut.Reserved
	}
	t.TimeMs, t.Generation, t.MaxOffset = c.TimeMs, c.Generation, c.MaxOffset
	for _, m := range t.Members {
		c.Brokers = append(c.Brokers, m.Broker)
	}
	for i := range c.Groups {
		g := &c.Groups[i]
		g.Index, g.Since, g.Excluded, g.ExcludedMs = t.FirstIndex(), cmp.Or(g.Since, c.Seq), false, 0
	}
	return c, nil
}
