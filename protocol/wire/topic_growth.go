package wire

import (
	"time"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/internal/mpack"
)

// growthMillis is how long a growth lasts. It is two windows, because the partitions appear later, and clients learn of
// them later still.
const growthMillis = int64(2 * protocol.IdempotencyWindow / time.Millisecond)

// Growth says that idempotency keys may still be in the partitions that were chosen before a topic grew.
type Growth struct {
	From        uint32 // the number of partitions before the growth
	UntilMillis uint64 // by the steady clock; 0 if the topic has never grown
}

// Lasts reports whether the growth matters at a time of the steady clock, in Unix ms.
func (g Growth) Lasts(now int64) bool { return now < int64(g.UntilMillis) }

// AnnouncedAt returns when partitions were last about to be added, by the steady clock in Unix ms, or 0.
func (g Growth) AnnouncedAt() int64 { return max(0, int64(g.UntilMillis)-growthMillis) }

// Extend returns the growth of a topic that is about to get more than so many partitions.
func (g Growth) Extend(partitions int, now int64) Growth {
	if !g.Lasts(now) {
		g.From = uint32(partitions)
	}
	g.UntilMillis = max(g.UntilMillis, uint64(now+growthMillis))
	return g
}

func (g *Growth) fields(c *mpack.Codec) {
	mpack.Uint(c, &g.From)
	mpack.Uint(c, &g.UntilMillis)
}
