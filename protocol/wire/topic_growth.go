package wire

import (
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/internal/mpack"
)

// Growth says that idempotency keys may still be in the partitions that were chosen before a topic grew.
type Growth struct {
	From        uint32 // the number of partitions before the growth
	UntilMillis uint64 // by the steady clock; 0 if the topic has never grown
}

// Lasts reports whether the growth matters at a time of the steady clock, in Unix ms.
func (g Growth) Lasts(now int64) bool { return now < int64(g.UntilMillis) }

// Extend returns the growth of a topic that is about to get more than so many partitions. It lasts for two windows,
// because the partitions appear later, and clients learn of them later still.
func (g Growth) Extend(partitions int, now int64) Growth {
	if !g.Lasts(now) {
		g.From = uint32(partitions)
	}
	g.UntilMillis = max(g.UntilMillis, uint64(now+2*protocol.IdempotencyWindow.Milliseconds()))
	return g
}

func (g *Growth) fields(c *mpack.Codec) {
	mpack.Uint(c, &g.From)
	mpack.Uint(c, &g.UntilMillis)
}
