package consume

import (
	"context"
	"fmt"

	"github.com/trunkline/trunkline/protocol/wire"
)

// reader goes through a partition by itself.
type reader struct{ noCursor }

// leave does nothing: that the peer has nothing more to say does not mean that it has read enough.
func (reader) leave(*Consumer) {}

// openReader places a reader, which has no cursor and no group.
func (m *Manager) openReader(ctx context.Context, c *Consumer, o *wire.ConsumeOpen) (wire.ConsumeOpenOK, error) {
	epoch, lost, leads := c.p.Leading()
	if !o.AnyReplica {
		if !leads {
			return wire.ConsumeOpenOK{}, errNotLeading()
		}
		c.lost = lost
	}
	if err := c.p.Ready(); err != nil {
		return wire.ConsumeOpenOK{}, err
	}
	if o.AnyReplica && o.Current {
		var current bool
		if c.stale, current = c.p.Current(); !current {
			return wire.ConsumeOpenOK{}, errStale
		}
	}
	if needsBarrier(o) {
		if err := c.p.Barrier(ctx); err != nil {
			return wire.ConsumeOpenOK{}, fmt.Errorf("confirm the end of the log: %w", err)
		}
	}
	from, err := ResolveOffset(c.p, o.From)
	if err != nil {
		return wire.ConsumeOpenOK{}, err
	}
	start, next := c.p.Bounds()
	c.mode, c.active, c.pos = reader{}, true, from
	if o.StopAtEnd && (c.keys == nil || !c.keys.Latest) { // otherwise it stops at CaughtUp
		c.end = next
	}
	ok := wire.ConsumeOpenOK{Epoch: epoch, Start: start, From: from, Next: max(next, from)}
	err = c.keys.opened(&ok, o.From.Kind == wire.FromEarliest)
	return ok, err
}

// needsBarrier reports whether a reader relies on this replica having all that is committed.
func needsBarrier(o *wire.ConsumeOpen) bool {
	latest := o.Keys != nil && o.Keys.Latest
	// An earlier stream may have skipped a record because of a newer one that only a fresher replica has. Without the
	// barrier, this replica could send CaughtUp before either. A subscription's activation has the same effect.
	resumes := latest && (o.Keys.Since > 0 || o.From.Kind == wire.FromOffset && o.From.Value > 0)
	// A leader that has been replaced without knowing it would report an end before acknowledged records.
	return resumes || !o.AnyReplica && (o.StopAtEnd || latest)
}
