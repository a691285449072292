package consume

import (
	"slices"
	"time"

	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// join takes c into the group. A consumer of the same name that is there already is an older stream of the
// same client: it is ended and what it had active is given up at once. False means that the group has ended.
func (g *group) join(c *Consumer, removed wire.Gap, now time.Time) (ok bool, err error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.ended || wait.IsClosed(g.lost) {
		return false, nil
	}
	old := g.streams[c.name]
	if old == nil && len(g.streams) >= g.m.cfg.MaxConsumers {
		return true, protocol.Errorf(protocol.CodeLimitExceeded, "subscription %q has %d consumers on partition %s already",
			g.key.subscription, len(g.streams), g.key.tp)
	}
	if old != nil {
		old.End(errTakenOver(c.name))
		g.disconnected = g.disconnected || g.active == old
	}
	g.streams[c.name] = c
	delete(g.absent, c.name)
	if removed.To > 0 {
		g.initialGap = removed
	}
	if !g.cursorAnnounced {
		g.cursorAnnounced = true
		g.members.announceCursor(g.key.tp.Partition, nil)
	}
	if c.name == g.owner {
		g.openDeadline = time.Time{}
	}
	if _, known := slices.BinarySearch(g.members.sortedNames(), c.name); known {
		g.changed = true // nobody is new: it was called, though perhaps not for long
		wait.Signal(g.wake)
	} else {
		g.scheduleRebalance(now)
	}
	return true, nil
}

// leave takes c out of the group.
func (g *group) leave(c *Consumer) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.streams[c.name] == c {
		delete(g.streams, c.name)
		g.changed = true
		wait.Signal(g.wake)
	}
	if g.active != c {
		c.leave()
		return
	}
	c.pause()
	g.disconnected = true
	wait.Signal(g.wake)
}

// release ends c's activation on its own word. An older activation is over anyway, and a newer stream of the same consumer, which may
// be in c's place already, has withdrawn nothing.
func (g *group) release(c *Consumer, a protocol.Activation) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.active != c || g.activation != a {
		return nil
	}
	c.pause()
	g.released = true
	if g.releaseDeadline.IsZero() && g.streams[c.name] == c {
		delete(g.streams, c.name)
		g.markAbsent(c.name, time.Now())
	}
	wait.Signal(g.wake)
	return nil
}

// extend puts off the end of the grace. It is over at once when c is gone, whatever it asked for.
func (g *group) extend(c *Consumer, e wire.Extend) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.active != c || g.activation != e.Activation || g.releaseDeadline.IsZero() || g.interrupt != nil {
		return nil // it came too late, and Deactivated tells
	}
	more := min(time.Duration(e.GraceMillis)*time.Millisecond, protocol.MaxExtension)
	if by := time.Now().Add(more); by.After(g.releaseDeadline) {
		g.releaseDeadline = by
		wait.Signal(g.wake)
	}
	return nil
}

// ack notes an acknowledgement of c.
func (g *group) ack(c *Consumer, a wire.Ack) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.active != c || g.activation != a.Activation || g.released {
		g.m.metrics.stale.Inc()
		return protocol.Errorf(protocol.CodeStaleActivation, "activation %d of subscription %q on partition %s is over",
			a.Activation, g.key.subscription, g.key.tp)
	}
	if most := c.Position(); a.Offset > most {
		return protocol.Errorf(protocol.CodeInvalidRequest,
			"acknowledged up to offset %d, but only %d was delivered", a.Offset, most)
	}
	if a.Offset <= g.acks.received && (!a.Commit || a.Offset <= g.acks.awaited) {
		return nil
	}
	g.acks.received = max(g.acks.received, a.Offset)
	if a.Commit {
		g.acks.awaited = a.Offset
	}
	wait.Signal(g.wake)
	return nil
}

// reassign has the owner decided again.
func (g *group) reassign() {
	g.mu.Lock()
	g.changed = true
	g.mu.Unlock()
	wait.Signal(g.wake)
}

// consumers returns the active consumer and all candidates.
func (g *group) consumers() (active string, consumers []string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.active != nil {
		active = g.active.name
	}
	return active, g.candidates()
}
