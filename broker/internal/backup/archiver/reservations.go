package archiver

import (
	"maps"
	"slices"
	"time"

	"github.com/trunkline/trunkline/internal/archive"
)

// A leader may use offsets that it has reserved only once no promotion relies on its previous reservation; see
// state.Reservation. That is so when a cut contains the new one. Publishing must not depend on the success of rounds,
// though, so it is also so when a cut without archive.Cut.Reserved is published. The coordinator tells the brokers the
// time up to which either has happened for all reservations.

// stalledAfter is how long rounds may fail before a cut gives up the reservations.
const stalledAfter = 5 * time.Second

// roundStart is when the latest round began, and which cut was the latest then.
type roundStart struct {
	at  time.Time
	seq uint64
}

// keepsReservations returns Cut.Reserved for the next cut. Only the cut of a round lists groups.
func (c *coordinator) keepsReservations(cut *archive.Cut) bool {
	last, isExcluded := c.state.Cut, func(g archive.Group) bool { return g.Excluded }
	switch {
	case cut.LeaseMs == 0:
		return false
	case len(cut.Groups) == 0:
		return last.Reserved && time.Since(c.succeededAt) < stalledAfter
	case !last.Reserved && last.Seq != c.roundStart.seq: // Leaders may have used reservations that the round has missed.
		return false
	}
	groups := c.state.Groups
	if !last.Reserved { // Otherwise, no group of the last cut is excluded.
		groups = maps.Clone(groups)
		for _, g := range cut.Groups {
			delete(groups, g.Shard)
		}
		for _, shard := range cut.Removed {
			delete(groups, shard)
		}
		if slices.ContainsFunc(slices.Collect(maps.Values(groups)), isExcluded) {
			return false
		}
	}
	return !slices.ContainsFunc(cut.Groups, isExcluded)
}

// coverReservations notes which reservations leaders may use, after the publication of a cut that began at a time.
func (c *coordinator) coverReservations(cut *archive.Cut, begun time.Time) {
	switch {
	case cut.Reserved && len(cut.Groups) == 0:
	case cut.Reserved:
		c.board.with(func() { c.board.covered = c.roundStart.at })
	default:
		c.board.with(func() { c.board.covered = begun })
	}
}

// coveredAge returns the age of board.covered, or 0 if there is none. The caller holds the board's mutex.
func (b *board) coveredAge() time.Duration {
	if b.covered.IsZero() {
		return 0
	}
	return max(1, time.Since(b.covered))
}

// noteCovered counts from the moment of asking, so that a late answer cannot make the time later than it was.
func (f *follower) noteCovered(asked time.Time, age time.Duration) {
	if at := asked.Add(-age); age > 0 && at.After(f.Covered()) {
		f.covered.Store(&at)
	}
}

// Covered returns a time such that no promotion relies on a reservation that was replaced before it.
func (a *Archiver) Covered() time.Time {
	if at := a.covered.Load(); at != nil {
		return *at
	}
	return time.Time{}
}
