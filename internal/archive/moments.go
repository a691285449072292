package archive

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"sort"
	"time"

	"github.com/trunkline/trunkline/internal/wait"
)

// idlePatience is how long after a moment a running cluster has certainly confirmed it.
const idlePatience = IdleEvery + 10*time.Second

// MomentError says that the archive does not have the state of a moment. It wraps ErrPruned if that is too early.
type MomentError struct {
	Asked time.Time
	// Earlier and Later are the nearest moments that can be restored. Each is zero if there is none.
	Earlier, Later time.Time
}

func (e *MomentError) Error() string {
	format := func(t time.Time) string { return t.UTC().Format(time.RFC3339Nano) }
	switch {
	case e.Earlier.IsZero():
		return fmt.Sprintf("%s: %v, which is %s", format(e.Asked), ErrPruned, format(e.Later))
	case e.Later.IsZero():
		return fmt.Sprintf("the archive does not reach %s: it ends at %s, so choose that time, or none", format(e.Asked), format(e.Earlier))
	}
	return fmt.Sprintf("the cluster was not being archived at %s: the nearest moments that can be restored are %s and %s",
		format(e.Asked), format(e.Earlier), format(e.Later))
}

// Is implements [errors.Is].
func (e *MomentError) Is(target error) bool {
	return errors.Is(ErrPruned, target) && e.Earlier.IsZero()
}

// At returns the cut that has the state of the time t, or the latest if t is zero. If no cut has it, the error is a
// [*MomentError]. A damaged cut matters only if it could be the answer. At waits for a recent time to be archived.
func (a *Archive) At(ctx context.Context, t time.Time) (*Cut, error) {
	if t.IsZero() {
		return a.latestUnlessLost(ctx)
	}
	for {
		final := time.Since(t).Abs() > idlePatience
		c, err := a.at(ctx, t)
		refusal, refused := errors.AsType[*MomentError](err)
		pastEnd := refused && refusal.Later.IsZero()
		if !pastEnd || final || !wait.For(ctx, time.Second) {
			return c, err
		}
	}
}

func (a *Archive) at(ctx context.Context, t time.Time) (*Cut, error) {
	periods, err := a.Periods(ctx)
	if err != nil {
		return nil, err
	}
	ms, next := t.UnixMilli(), firstAfter(periods, t.UnixMilli())
	if next == 0 || periods[next-1].ToMs < ms {
		refusal := &MomentError{Asked: t}
		if next > 0 {
			refusal.Earlier = time.UnixMilli(periods[next-1].ToMs)
		}
		if next < len(periods) {
			refusal.Later = time.UnixMilli(periods[next].FromMs)
		}
		return nil, refusal
	}
	c, following, err := a.search(ctx, periods[next-1].cuts, ms)
	if err != nil || following == nil {
		return c, err
	}
	for _, gap := range following.Gaps { // Periods misses the gaps that only a damaged cut, or one of release 0.4, leads to.
		if gap.ToMs == following.TimeMs && gap.FromMs < ms {
			return nil, &MomentError{t, time.UnixMilli(gap.FromMs), time.UnixMilli(gap.ToMs)}
		}
	}
	return c, nil
}

// firstAfter returns the index of the first period that begins after a time.
func firstAfter(periods []Period, ms int64) int {
	return sort.Search(len(periods), func(i int) bool { return periods[i].FromMs > ms })
}

// search returns the last cut of r that is not after a time, and the one that follows it in r, if any. The first cut of r
// must not be after that time.
func (a *Archive) search(ctx context.Context, r Range, ms int64) (found, following *Cut, err error) {
	for r.From < r.To { // No readable cut up to r.From is after the time, and all above r.To are.
		mid := (r.From + r.To + 1) / 2
		switch c, err := a.readable(ctx, r.From+1, mid); {
		case err != nil && !IsDamage(err):
			return nil, nil, err
		case err == nil && c.TimeMs > ms:
			r.To, following = c.Seq-1, c
		default:
			r.From = mid
		}
	}
	found, err = a.Cut(ctx, r.From)
	return found, following, err
}

// Period is a time, in Unix milliseconds, of which every moment can be restored. Both ends belong to it.
type Period struct {
	FromMs, ToMs int64
	cuts         Range // include those of the period, and their times do not decrease
}

// Periods returns at least one period, in the order of time. If the last cuts are damaged, the last period has no end.
func (a *Archive) Periods(ctx context.Context) ([]Period, error) {
	last, err := a.Head(ctx)
	if err != nil {
		return nil, err
	}
	head, err := a.readable(ctx, 1, last)
	if err != nil {
		return nil, err
	}
	end := int64(math.MaxInt64)
	if head.Seq == last {
		if end, err = a.CompleteUntil(ctx, head); err != nil {
			return nil, err
		}
	}
	oldest, err := a.oldestReadable(ctx, head)
	if err != nil {
		return nil, err
	}
	gaps, err := a.gapsAfter(ctx, oldest, head)
	if err != nil {
		return nil, err
	}
	return split(Period{oldest.TimeMs, end, Range{oldest.Seq, last}}, gaps), nil
}

// oldestReadable assumes that a store loses its oldest objects first, as it does to a lifecycle rule.
func (a *Archive) oldestReadable(ctx context.Context, head *Cut) (*Cut, error) {
	oldest := head
	for low, seq := head.Oldest, head.Oldest; low < oldest.Seq; seq = (low + oldest.Seq) / 2 {
		switch c, err := a.Cut(ctx, seq); {
		case err == nil:
			oldest = c
		case IsDamage(err):
			low = seq + 1
		default:
			return nil, err
		}
	}
	return oldest, nil
}

// gapsAfter returns the gaps between two cuts, in the order of the cuts.
func (a *Archive) gapsAfter(ctx context.Context, oldest, head *Cut) (gaps []Gap, err error) {
	for c := head; ; {
		for _, gap := range slices.Backward(c.Gaps) {
			if gap.Cut > oldest.Seq || gap.Cut == 0 && gap.FromMs >= oldest.TimeMs {
				gaps = append(gaps, gap)
			}
		}
		if len(c.Gaps) < maxGaps || c.Gaps[0].Cut <= oldest.Seq {
			break
		}
		if c, err = a.Cut(ctx, c.Gaps[0].Cut-1); IsDamage(err) {
			break
		} else if err != nil {
			return nil, err
		}
	}
	slices.Reverse(gaps)
	return gaps, nil
}

// split removes the gaps from a period. Where a clock has stepped back, some times occur twice. The later occurrence
// counts, unless the next gap is long enough to be the correction of that step.
func split(all Period, gaps []Gap) (periods []Period) {
	current, runStart := all, 0 // The periods from runStart on follow the last step back.
	end := func(toMs int64) {
		if current.ToMs = toMs; current.FromMs <= toMs {
			periods = append(periods, current)
		}
	}
	for i, gap := range gaps {
		end(gap.FromMs)
		if current.FromMs = gap.ToMs; !gap.StepsBack() {
			continue
		}
		for ; runStart < len(periods); runStart++ {
			periods[runStart].cuts.To = gap.Cut - 1
		}
		current.cuts.From = gap.Cut
		if corrected := i+1 < len(gaps) && 2*gaps[i+1].lengthMs() >= -gap.lengthMs(); corrected {
			current.FromMs = gap.FromMs
		}
	}
	end(all.ToMs)
	return withoutOverlaps(periods)
}

// withoutOverlaps gives each moment to the last period that has it.
func withoutOverlaps(periods []Period) (sorted []Period) {
	for _, p := range periods {
		from, to := firstAfter(sorted, p.FromMs), firstAfter(sorted, p.ToMs)
		replacement := []Period{p}
		if to > 0 && sorted[to-1].ToMs > p.ToMs {
			replacement = append(replacement, Period{p.ToMs + 1, sorted[to-1].ToMs, sorted[to-1].cuts})
		}
		if from > 0 && sorted[from-1].FromMs == p.FromMs {
			from--
		} else if from > 0 {
			sorted[from-1].ToMs = min(sorted[from-1].ToMs, p.FromMs-1)
		}
		sorted = slices.Replace(sorted, from, to, replacement...)
	}
	return sorted
}
