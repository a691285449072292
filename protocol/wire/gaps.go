package wire

import (
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/internal/mpack"
)

// Skipped lists the offsets that recoveries have skipped in a partition. Messages have nil if there are none.
type Skipped struct {
	Ranges []protocol.Gap
}

// NewSkipped returns the field for a partition's gaps.
func NewSkipped(gaps protocol.Gaps) *Skipped {
	if len(gaps) == 0 {
		return nil
	}
	return &Skipped{gaps}
}

// Gaps returns the gaps. The receiver may be nil.
func (m *Skipped) Gaps() protocol.Gaps {
	if m == nil {
		return nil
	}
	return m.Ranges
}

func (m *Skipped) fields(c *mpack.Codec) {
	mpack.Slice(c, &m.Ranges, unlimited, func(c *mpack.Codec, g *protocol.Gap) {
		c.Message(func(c *mpack.Codec) {
			mpack.Uint(c, &g.From)
			mpack.Uint(c, &g.To)
			mpack.Uint(c, &g.LastEpoch)
			mpack.Uint(c, &g.Epoch)
			mpack.Uint(c, &g.LostSinceMs)
			mpack.Uint(c, &g.TimeMs)
		})
	})
}
