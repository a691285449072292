package client

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/protocol/batch"
)

func TestPacker(t *testing.T) {
	p := compressor{kind: AutoCompression}
	tries := 0
	for range 10_000 {
		if c := p.choose(10_000); c != batch.None {
			tries++
			p.observe(c, 10_000, 9_900)
		}
	}
	require.Less(t, tries, 60, "records that do not get smaller are left alone")
	for p.choose(10_000) == batch.None {
	}
	p.observe(batch.S2, 10_000, 5_000)
	for range 100 {
		require.Equal(t, batch.S2, p.choose(10_000), "and packed as soon as it helps")
		p.observe(batch.S2, 10_000, 5_000)
	}
	require.Equal(t, batch.None, p.choose(100))

	fixed := compressor{kind: Zstd}
	for range 10 {
		require.Equal(t, batch.Zstd, fixed.choose(100))
		fixed.observe(batch.Zstd, 100, 100)
	}
}
