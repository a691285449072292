package storefs

import (
	"io/fs"
	"os"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestOverlayKeepsWritesFromTheBase(t *testing.T) {
	base := NewMem()
	require.NoError(t, WriteFileAtomic(base, "/old", []byte("0123456789")))
	o := Overlay(base)
	holds := func(fsys FS, name, want string) {
		t.Helper()
		got, err := ReadFile(fsys, name, 100)
		require.NoError(t, err)
		require.Equal(t, want, string(got))
	}

	f, err := o.OpenFile("/old", os.O_RDWR)
	require.NoError(t, err)
	_, err = f.WriteAt([]byte("abcd"), 4)
	require.NoError(t, err)
	holds(o, "/old", "0123abcd89")
	require.NoError(t, f.Truncate(6))
	require.NoError(t, f.Reserve(8))
	require.NoError(t, f.Close())
	require.NoError(t, o.Rename("/old", "/moved"))
	holds(o, "/moved", "0123ab\x00\x00")
	require.NoError(t, WriteFileAtomic(o, "/old", []byte("new")))
	holds(o, "/old", "new")
	_, err = o.Open("/never")
	require.ErrorIs(t, err, fs.ErrNotExist)

	require.NoError(t, o.Remove("/old"))
	holds(base, "/old", "0123456789")
	names, err := base.ReadDir("/")
	require.NoError(t, err)
	require.Len(t, names, 1)
}
