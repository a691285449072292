package consume

import (
	"github.com/trunkline/trunkline/protocol/wire"
)

// reader goes through a partition by itself.
type reader struct{ noCursor }

// leave does nothing: that the peer has nothing more to say does not mean that it has read enough.
func (reader) leave(*Consumer) {}

// openReader places a reader, which has no cursor and no group.
func (m *Manager) openReader(c *Consumer, o *wire.ConsumeOpen) (wire.ConsumeOpenOK, error) {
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
