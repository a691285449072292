package archive

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
)

// Cut reads a cut. Asking for the one after the latest is the cheapest way to follow the archive; the error then wraps
// ErrMissing. That also happens if the cut was lost or pruned, so a follower must sometimes call [Archive.Head].
func (a *Archive) Cut(ctx context.Context, seq uint64) (*Cut, error) {
	c := new(Cut)
	if err := a.GetDocument(ctx, CutName(seq), c); err != nil {
		return nil, fmt.Errorf("cut %d: %w", seq, err)
	}
	return c, nil
}

// Head returns the number of the latest cut, or ErrEmpty.
func (a *Archive) Head(ctx context.Context) (uint64, error) {
	for name, err := range a.list(ctx, cutsDir, "", 2) {
		if n, ok := numberOf(cutsDir, name); err != nil {
			return 0, err
		} else if ok {
			return maxSeq - n, nil
		}
	}
	return 0, ErrEmpty
}

// Latest returns the latest cut, or ErrEmpty.
func (a *Archive) Latest(ctx context.Context) (*Cut, error) {
	seq, err := a.Head(ctx)
	if err != nil {
		return nil, err
	}
	return a.Cut(ctx, seq)
}

// TimelineOf returns the timeline that a cut belongs to. It needs either the latest full cut or the timeline's first.
func (a *Archive) TimelineOf(ctx context.Context, c *Cut) (_ *Timeline, err error) {
	if t := cmp.Or(c.Timeline, c.TimelineCopy); t != nil {
		return t, nil
	}
	for _, seq := range []uint64{c.FullSeq, c.TimelineSeq} {
		var earlier *Cut
		if earlier, err = a.Cut(ctx, seq); err != nil && !IsDamage(err) {
			return nil, err
		}
		if err == nil && cmp.Or(earlier.Timeline, earlier.TimelineCopy) != nil {
			return cmp.Or(earlier.Timeline, earlier.TimelineCopy), nil
		}
	}
	return nil, cmp.Or[error](err, &ObjectError{CutName(c.TimelineSeq), fmt.Errorf("%w: it does not begin a timeline", ErrDamaged)})
}

// readable returns the last cut in [from, to] that is neither missing nor damaged.
func (a *Archive) readable(ctx context.Context, from, to uint64) (*Cut, error) {
	for ; ; to-- {
		if c, err := a.Cut(ctx, to); !IsDamage(err) || to <= from {
			return c, err
		}
	}
}

// Range is the cuts from From up to and including To.
type Range struct{ From, To uint64 }

// Ancestry returns the cuts that lead to the cut to, oldest first, beginning at the number from. It omits those that a
// restore to an earlier time has abandoned.
func (a *Archive) Ancestry(ctx context.Context, from, to uint64) (ranges []Range, _ error) {
	for from = max(from, 1); to > from; {
		c, err := a.Cut(ctx, to)
		if err != nil {
			return nil, err
		}
		ranges = append(ranges, Range{max(from, c.TimelineSeq), to})
		if to = 0; c.TimelineSeq > from {
			t, err := a.TimelineOf(ctx, c)
			if err != nil {
				return nil, err
			}
			to = min(t.Parent, c.TimelineSeq-1)
		}
	}
	if to == from {
		ranges = append(ranges, Range{to, to})
	}
	slices.Reverse(ranges)
	return ranges, nil
}

// Replay yields the cuts of [Archive.Ancestry], and ends at the first error.
func (a *Archive) Replay(ctx context.Context, from, to uint64) iter.Seq2[*Cut, error] {
	return func(yield func(*Cut, error) bool) {
		ranges, err := a.Ancestry(ctx, from, to)
		if err != nil {
			yield(nil, err)
		}
		for _, r := range ranges {
			for c, err := range a.cuts(ctx, r) {
				if !yield(c, err) || err != nil {
					return
				}
			}
		}
	}
}

// cuts yields one result for each cut of a range, and reads ahead.
func (a *Archive) cuts(ctx context.Context, r Range) iter.Seq2[*Cut, error] {
	type result struct {
		cut *Cut
		err error
	}
	return func(yield func(*Cut, error) bool) {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		var ahead []chan result
		for next := r.From; next <= r.To || len(ahead) > 0; ahead = ahead[1:] {
			for ; next <= r.To && len(ahead) < parallelism; next++ {
				seq, done := next, make(chan result, 1)
				ahead = append(ahead, done)
				go func() {
					c, err := a.Cut(ctx, seq)
					done <- result{c, err}
				}()
			}
			if got := <-ahead[0]; !yield(got.cut, got.err) {
				return
			}
		}
	}
}

// checkHead returns ErrConflict unless the archive still ends with the cut seq, which is 0 for an empty one.
func (a *Archive) checkHead(ctx context.Context, seq uint64) error {
	head, err := a.Head(ctx)
	if err != nil && !errors.Is(err, ErrEmpty) {
		return err
	}
	if head != seq {
		return fmt.Errorf("%w: its latest cut is %d instead of %d", ErrConflict, head, seq)
	}
	return nil
}
