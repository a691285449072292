package archive

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
)

func TestAbortedOffsetsStayEmpty(t *testing.T) {
	dir := t.TempDir()
	b, err := NewBuilder(dir, "c", Shape{Name: "t", ID: 1, Partitions: 1, Replicas: 1})
	require.NoError(t, err)
	p, err := b.Add(0, func(add func(*batch.Header, []byte) error) (Extent, error) {
		for i := range protocol.Offset(4) {
			h, raw := sealedBatch(t, 10*i, 10, 1)
			if i%2 == 1 {
				raw = batch.AppendEmpty(nil, &h)
				h = must(checkBatch(raw))
			}
			require.NoError(t, add(&h, raw))
		}
		return Extent{End: 40}, nil
	})
	require.NoError(t, err)
	require.EqualValues(t, 20, p.Records)
	require.Empty(t, p.Gaps)
	require.Equal(t, compactedVersion, versionFor(b.Manifest))
	c := connect(t, cluster(t))
	must(Import(within(t), c, dir, ImportOptions{NoGap: true}))
	fill(t, c, "t", 1, 1)
	require.Equal(t, slices.Concat(span(0, 10), span(20, 30), span(40, 41)), offsetsOf(t, c, "t"))
}
