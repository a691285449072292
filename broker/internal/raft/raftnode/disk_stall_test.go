package raftnode

import (
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/lni/dragonboat/v4"
	"github.com/lni/vfs"
	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/internal/wait"
)

// hangingFS blocks the deletion of finished snapshots.
type hangingFS struct {
	vfs.FS
	hangs func()
}

func (f hangingFS) RemoveAll(name string) error {
	if filepath.Ext(name) == "" {
		f.hangs()
	}
	return f.FS.RemoveAll(name)
}

func TestDiskThatHangsDuringACheckpointIsAStall(t *testing.T) {
	c := newClusterOf(t, t.TempDir(), 1, 1)
	b := c.open(1)
	hung, thaw := make(chan struct{}), make(chan struct{})
	b.node.files.FS = hangingFS{vfs.Default, sync.OnceFunc(func() { close(hung); <-thaw })}
	c.host(b, &slow{shard: testShard}, 1)
	c.touch(b, testShard)
	require.NoError(t, b.node.ForgetBeginning(c.context(), testShard))
	for range 5 {
		c.touch(b, testShard)
	}
	done := make(chan error, 1)
	go func() {
		_, err := b.node.nh.SyncRequestSnapshot(c.context(), testShard, dragonboat.DefaultSnapshotOption)
		done <- err
	}()
	defer func() { close(thaw); require.NoError(t, <-done) }()
	require.Eventually(t, func() bool { return wait.IsClosed(hung) }, soon, time.Millisecond)
	proposal, err := b.node.nh.Propose(b.node.nh.GetNoOPSession(testShard), []byte{0}, soon)
	require.NoError(t, err)
	require.Eventually(t, func() bool { return b.node.StalledFor() > 200*time.Millisecond && b.node.saves.oldest() == 0 }, soon, time.Millisecond)
	require.Empty(t, proposal.AppliedC(), "the step worker is blocked")
}
