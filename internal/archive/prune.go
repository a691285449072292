package archive

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
)

// Horizon returns the Cut.Oldest that keeps every moment from t on restorable. The latest cut is always kept.
func (a *Archive) Horizon(ctx context.Context, head *Cut, t time.Time) (uint64, error) {
	periods, err := a.Periods(ctx)
	if err != nil {
		return 0, err
	}
	next := firstAfter(periods, t.UnixMilli())
	if next == 0 {
		return head.Oldest, nil
	}
	oldest, searched := head.Seq, Range{}
	for _, p := range periods[next-1:] { // After a step of the clock, a later period may have earlier cuts.
		stampedAhead := p.FromMs > head.TimeMs
		if p.cuts == searched || stampedAhead {
			continue
		}
		c, _, err := a.search(ctx, p.cuts, min(max(t.UnixMilli(), p.FromMs), p.ToMs))
		if err != nil {
			return 0, err
		}
		oldest, searched = min(oldest, c.Seq), p.cuts
	}
	for c := head; c.TimelineSeq > max(oldest, head.Oldest); { // a timeline that is kept needs its parent
		timeline, err := a.TimelineOf(ctx, c)
		if err != nil {
			return 0, err
		}
		oldest = min(oldest, timeline.Parent)
		if c, err = a.readable(ctx, timeline.Parent, c.TimelineSeq-1); err != nil {
			return 0, err
		}
	}
	return max(oldest, head.Oldest), nil
}

// Expiry returns the time before which moments are older than a retention, if the archive is complete until a given time.
// A gap counts as at most an eighth of the retention, so neither an outage nor a wrong clock ends the history before it.
func (a *Archive) Expiry(ctx context.Context, untilMs int64, retention time.Duration) (time.Time, error) {
	periods, err := a.Periods(ctx)
	if err != nil {
		return time.Time{}, err
	}
	expiry := time.UnixMilli(untilMs).Add(-retention)
	for i := firstAfter(periods, untilMs) - 1; i > 0 && periods[i].FromMs > expiry.UnixMilli(); i-- {
		gap := time.Duration(periods[i].FromMs-periods[i-1].ToMs) * time.Millisecond
		expiry = expiry.Add(-max(0, gap-retention/8))
	}
	return expiry, nil
}

// Prune deletes what no cut from oldest on needs, including the objects of failed uploads. A published cut must have
// that Cut.Oldest. To spare the restores in progress, callers pass a value that was published a while ago. Prune can be
// interrupted and repeated.
func (a *Archive) Prune(ctx context.Context, oldest uint64) error {
	s, err := a.State(ctx, max(oldest, 1))
	if err != nil {
		return err
	}
	live, err := a.baseObjects(ctx, s)
	if err != nil {
		return err
	}
	first := min(s.FirstNeeded(), s.Cut.firstUpload()+1)
	commands, err := a.firstCommands(ctx, first)
	if err != nil {
		return err
	}
	return errors.Join(
		a.sweep(ctx, commandsDir, "", commands, func(string, uint64) (bool, error) { return false, nil }),
		a.sweep(ctx, basesDir, "", s.Cut.firstUpload(), func(name string, _ uint64) (bool, error) { return live[name], nil }),
		a.sweep(ctx, revocationsDir, "", first, func(string, uint64) (bool, error) { return false, nil }),
		a.sweepCuts(ctx, first),
	)
}

// firstCommands returns the lowest number in the names of the commands that the cuts from seq on can use.
func (a *Archive) firstCommands(ctx context.Context, seq uint64) (uint64, error) {
	c, err := a.Cut(ctx, seq)
	if err != nil {
		return 0, err
	}
	first := c.firstUpload() + 1
	for _, g := range c.Groups {
		for _, r := range g.Commands {
			n, _ := numberOf(commandsDir, r.Object)
			first = min(first, n)
		}
	}
	return first, nil
}

// baseObjects returns the objects that the bases of a state use.
func (a *Archive) baseObjects(ctx context.Context, s *State) (map[string]bool, error) {
	var mu sync.Mutex
	live := map[string]bool{}
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(parallelism)
	for _, g := range s.Groups {
		if g.Base == nil {
			continue
		}
		group.Go(func() error {
			parts, err := a.Parts(ctx, g.Base)
			mu.Lock()
			defer mu.Unlock()
			live[g.Base.Manifest.Object] = true
			for _, p := range parts {
				live[p.Object] = true
			}
			return err
		})
	}
	return live, group.Wait()
}

// sweepCuts deletes the cuts before first, except those that begin a timeline. They are listed newest first, so it
// reads only one of each timeline.
func (a *Archive) sweepCuts(ctx context.Context, first uint64) error {
	timelineSeq := first
	return a.sweep(ctx, cutsDir, CutName(first), maxSeq, func(_ string, n uint64) (bool, error) {
		if maxSeq-n < timelineSeq {
			c, err := a.Cut(ctx, maxSeq-n)
			if IsDamage(err) { // it may be a fence
				return true, nil
			} else if err != nil {
				return true, err
			}
			timelineSeq = c.TimelineSeq
		}
		return maxSeq-n == timelineSeq, nil
	})
}

// sweep deletes the objects of dir after a name and with a number below end, unless keep wants them.
func (a *Archive) sweep(ctx context.Context, dir, after string, end uint64, keep func(name string, n uint64) (bool, error)) error {
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(parallelism)
	for name, err := range a.list(ctx, dir, after, listPage) {
		n, ours := numberOf(dir, name)
		if ours && n >= end {
			break
		}
		kept := true
		if ours {
			kept, err = keep(name, n)
		}
		if err != nil {
			return cmp.Or(group.Wait(), err)
		}
		if !kept {
			group.Go(func() error { return a.remove(ctx, name) })
		}
	}
	return group.Wait()
}
