package journal

import (
	"math/rand/v2"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"

	pb "github.com/lni/dragonboat/v4/raftpb"
	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/storage/storefs"
)

func appendUnsynced(t *testing.T, j *Journal, list []pb.Entry) {
	t.Helper()
	synced, err := j.Append([]pb.Update{update(1, list)})
	require.NoError(t, err)
	require.False(t, synced)
}

func TestAppendSyncsAllButNewCommands(t *testing.T) {
	change := entries(4, 4, 1, 10)
	change[0].Type = pb.ConfigChangeEntry
	for name, list := range map[string][]pb.Entry{"a term": entries(4, 4, 2, 10), "a truncation": entries(3, 3, 1, 20), "a member": change} {
		fs, log := newMem(t), entries(1, 3, 1, 10)
		j := openWith(t, roomyAndPacked(fs))
		save(t, j, update(1, log[:1]))
		appendUnsynced(t, j, log[1:])
		wantLog(t, j, 1, log)
		wantLog(t, open(t, fs.CrashClone(nil)), 1, log[:1])
		synced, err := j.Append([]pb.Update{update(1, list)})
		require.NoError(t, err)
		require.True(t, synced, name)
		wantLog(t, open(t, fs.CrashClone(nil)), 1, append(log[:list[0].Index-1], list...))
	}
}

// duringSync calls test while a Sync of the entries 1 and 2 is in progress. finish ends that with a result.
func duringSync(t *testing.T, test func(t *testing.T, fs *storefs.Mem, j *Journal, finish func(error) error)) {
	synctest.Test(t, func(t *testing.T) {
		var stall atomic.Bool
		fs, outcome, result := newMem(t), make(chan error), make(chan error, 1)
		j := openWith(t, roomyAndPacked(storefs.Faulty(fs, func(op storefs.Op, name string) error {
			if op == storefs.OpDatasync && strings.Contains(name, "wal-") && stall.Swap(false) {
				return <-outcome
			}
			return nil
		})))
		save(t, j, update(1, entries(1, 1, 1, 300)))
		appendUnsynced(t, j, entries(2, 2, 1, 300))
		synctest.Wait()
		stall.Store(true)
		go func() { result <- j.Sync() }()
		synctest.Wait()
		test(t, fs, j, func(err error) error { outcome <- err; return <-result })
	})
}

func TestAppendsDuringASyncAreNotCalledDurable(t *testing.T) {
	duringSync(t, func(t *testing.T, fs *storefs.Mem, j *Journal, finish func(error) error) {
		w, log := j.wals[0], entries(1, 20, 1, 300)
		require.Equal(t, padded(w.off), w.off, "the next round must not rewrite an acknowledged block")
		covered := w.seq
		for i := 2; i < len(log); i++ {
			appendUnsynced(t, j, log[i:i+1])
		}
		for seed := range uint64(20) {
			left := read(t, open(t, fs.CrashClone(rand.New(rand.NewPCG(seed, 0)))), 1, 1, 20)
			require.Equal(t, log[:max(len(left), 1)], left)
		}
		require.NoError(t, finish(nil))
		require.Equal(t, covered, w.durable)
	})
}

func TestAFailedBackgroundSyncFailsTheSaveBesideIt(t *testing.T) {
	duringSync(t, func(t *testing.T, _ *storefs.Mem, j *Journal, finish func(error) error) {
		saved := make(chan error, 1)
		go func() { saved <- j.SaveRaftState([]pb.Update{update(1, entries(3, 3, 1, 300))}, 1) }()
		synctest.Wait()
		require.ErrorIs(t, finish(syscall.EIO), syscall.EIO)
		require.ErrorIs(t, <-saved, syscall.EIO)
		require.ErrorIs(t, j.Sync(), syscall.EIO)
	})
}
