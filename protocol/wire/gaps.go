package wire

import (
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/internal/mpack"
)

// Skipped lists the offsets that recoveries have skipped in a partition. Messages have nil if there are none.
type Skipped struct {
	Ranges []SkippedRange
}

// SkippedRange is one gap.
type SkippedRange protocol.Gap

// NewSkipped returns the field for a partition's gaps.
func NewSkipped(gaps protocol.Gaps) *Skipped {
	if len(gaps) == 0 {
		return nil
	}
	m := &Skipped{}
	for _, g := range gaps {
		m.Ranges = append(m.Ranges, SkippedRange(g))
	}
	return m
}

// Gaps returns the gaps. The receiver may be nil.
func (m *Skipped) Gaps() (gaps protocol.Gaps) {
	if m == nil {
		return nil
	}
	for _, r := range m.Ranges {
		gaps = append(gaps, protocol.Gap(r))
	}
	return gaps
}

func (m *Skipped) fields(c *mpack.Codec) {
	mpack.Slice(c, &m.Ranges, unlimited, func(c *mpack.Codec, g *SkippedRange) {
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
