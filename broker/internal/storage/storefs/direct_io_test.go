package storefs

import (
	"bytes"
	"path/filepath"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestDirectWritesMixWithOrdinaryOnes(t *testing.T) {
	for name, fsys := range map[string]FS{filepath.Join(t.TempDir(), "bulk"): osFS{}, "bulk": NewMem()} {
		f, err := fsys.Create(name)
		require.NoError(t, err)
		var want []byte
		for i, size := range []int{1, BlockBytes / 2, 1 << 19, 3<<20 + 5} {
			pieces := [][]byte{bytes.Repeat([]byte{byte(i + 1)}, size), nil, bytes.Repeat([]byte{byte(i + 9)}, size)}
			require.NoError(t, WriteDirect(f, pieces, int64(len(want))))
			want = append(want, slices.Concat(pieces...)...)
			want = append(want, make([]byte, -len(want)&(BlockBytes-1))...)

			block := bytes.Repeat([]byte{0xff}, BlockBytes)
			for _, part := range [][]byte{block[:7], block[7:]} {
				_, err = f.WriteAt(part, int64(len(want)))
				require.NoError(t, err)
				want = append(want, part...)
			}
		}
		require.NoError(t, f.Close())
		got, err := ReadFile(fsys, name, 1<<30)
		require.NoError(t, err)
		require.True(t, bytes.Equal(want, got))
	}
}

// A file system with larger blocks refuses a write as this one refuses half a sector.
func TestARefusedDirectWriteGoesThroughThePageCache(t *testing.T) {
	f, err := osFS{}.Create(filepath.Join(t.TempDir(), "bulk"))
	require.NoError(t, err)
	defer f.Close()
	n, err := f.(osFile).writeDirect(make([]byte, 256), 256)
	require.NoError(t, err)
	require.Equal(t, 256, n)
}
