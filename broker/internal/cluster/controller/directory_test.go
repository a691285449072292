package controller

import (
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/storage/storefs"
)

// TestRemovalGoesOnAfterCrashes: a process is killed right after it marked a shard for removal, the next one begins to erase it, and
// the power fails. What is left of the shard must still be marked.
func TestRemovalGoesOnAfterCrashes(t *testing.T) {
	for seed := range uint64(20) {
		mem := storefs.NewMem()
		require.NoError(t, mem.MkdirAll("/data"))
		require.NoError(t, mem.SyncDir("/"))
		d := directory{fs: mem, root: "/data/partitions", self: 1}
		_, err := d.scan()
		require.NoError(t, err)
		s := &spec{shard: 16, replica: 1}
		require.NoError(t, d.create(s))
		d.fs = storefs.Faulty(mem, func(op storefs.Op, _ string) error {
			if op == storefs.OpSyncDir {
				return os.ErrDeadlineExceeded
			}
			return nil
		})
		require.Error(t, d.markDeleted(s.shard))
		d.fs = mem
		found, err := d.scan()
		require.NoError(t, err)
		require.True(t, found[s.shard].marked)
		require.NoError(t, mem.Remove(filepath.Join(d.path(s.shard), identityFile)))
		d.fs = mem.CrashClone(rand.New(rand.NewPCG(seed, 0)))
		found, err = d.scan()
		require.NoError(t, err)
		require.True(t, found[s.shard].marked)
	}
}
