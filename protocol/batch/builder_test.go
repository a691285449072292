package batch

import (
	"bytes"
	"testing"

	"github.com/stretchr/testify/require"
)

// TestEndIsBuild: in memory that was used before or is too small, with records that packing makes smaller and with one that it does not.
func TestEndIsBuild(t *testing.T) {
	const prefix = "before"
	for _, c := range compressions {
		inPlace := NewBuilder(c)
		for _, records := range [][]Record{benchRecords(50), {{Value: []byte("x")}}} {
			for _, room := range []int{0, 1 << 16} {
				copying := NewBuilder(c)
				dst := append(bytes.Repeat([]byte{0xff}, room)[:0], prefix...)
				inPlace.Begin(dst)
				for _, r := range records {
					require.NoError(t, copying.Add(r))
					require.NoError(t, inPlace.Add(r))
				}
				require.Equal(t, copying.Size(), inPlace.Size())
				want, err := copying.Build([]byte(prefix), 1, 2, 3)
				require.NoError(t, err)
				got, err := inPlace.End(1, 2, 3)
				require.NoError(t, err)
				require.Equal(t, room > 0, &got[0] == &dst[0])
				require.NoError(t, inPlace.Add(records[0]), "it must not go into what was returned")
				require.Equal(t, want, got)
			}
		}
		inPlace.Begin([]byte(prefix))
		got, err := inPlace.End(1, 2, 3)
		require.Error(t, err)
		require.Equal(t, prefix, string(got))
	}
}
