package storefs

import (
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestVolumesFollowsLinksToOtherFileSystems(t *testing.T) {
	root := t.TempDir()
	other, err := os.MkdirTemp("/dev/shm", "trunkline-") //nolint:usetesting // it has to be on another file system
	if err != nil {
		t.Skip("there is no second file system:", err)
	}
	defer os.RemoveAll(other)
	require.NoError(t, os.MkdirAll(filepath.Join(root, "16", "data"), dirMode))
	for name, target := range map[string]string{".snapshot": other, "16/cycle": root, "16/dangling": "nowhere", "16/data/log": other, "17": other} {
		require.NoError(t, os.Symlink(target, filepath.Join(root, name)))
	}
	paths := Volumes(OS, root, filepath.Join(root, "missing"))
	require.Equal(t, []string{root, filepath.Join(root, "16/data/log")}, paths)

	fullest, err := Fullest(OS, paths...)
	require.NoError(t, err)
	require.Contains(t, paths, fullest.Path)
	require.NotZero(t, fullest.Free)
	require.GreaterOrEqual(t, fullest.Total, fullest.Free)
	_, err = Fullest(OS, root, filepath.Join(root, "missing"))
	require.ErrorIs(t, err, fs.ErrNotExist)
}
