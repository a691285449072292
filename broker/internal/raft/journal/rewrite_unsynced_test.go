package journal

import (
	"os"
	"sync/atomic"
	"testing"
	"testing/synctest"

	pb "github.com/lni/dragonboat/v4/raftpb"
	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/storage/storefs"
)

// TestAfterAFailedSync: the process ends, the next one finds in the page cache what the disk does not have and goes on with
// it, and then the power fails.
func TestAfterAFailedSync(t *testing.T) { synctest.Test(t, afterAFailedSync) }

func afterAFailedSync(t *testing.T) {
	mem := newMem(t)
	var broken atomic.Bool
	start := func() *Journal {
		mem = mem.Clone() // the process before ends and writes nothing any more
		return openRoomy(t, storefs.Faulty(mem, func(op storefs.Op, _ string) error {
			if op == storefs.OpDatasync && broken.Load() {
				return os.ErrDeadlineExceeded
			}
			return nil
		}))
	}
	j, log := start(), []pb.Entry(nil)
	for range 3 {
		first := uint64(len(log)) + 1
		log = append(log, entries(first, first+7, 1, 3000)...)
		save(t, j, update(1, log[first-1:first+2]))
		synctest.Wait() // a background sync would fail the journal before the next round is written
		broken.Store(true)
		require.Error(t, j.SaveRaftState([]pb.Update{update(1, log[first+2:])}, 1))
		broken.Store(false)
		for range 2 { // the first of these epochs has no rounds
			j = start()
			wantLog(t, j, 1, log) // so it tells the leader that it has them
			wantLog(t, openRoomy(t, mem.CrashClone(nil)), 1, log)
		}
	}
}

// TestOpenWritesAgainOnlyWhatIsInDoubt: a start must not take longer because the log is long.
func TestOpenWritesAgainOnlyWhatIsInDoubt(t *testing.T) {
	mem := newMem(t)
	j := open(t, mem)
	for i := range uint64(100) {
		save(t, j, update(1, entries(i+1, i+1, 1, 9000)))
	}
	for _, left := range []*storefs.Mem{mem.Clone(), func() *storefs.Mem { require.NoError(t, j.Close()); return mem }()} {
		old := map[string]bool{}
		for _, path := range walFiles(t, left) {
			old[path] = true
		}
		var writes atomic.Int32
		open(t, storefs.Faulty(left, func(op storefs.Op, name string) error {
			if op == storefs.OpWrite && old[name] {
				writes.Add(1)
			}
			return nil
		}))
		require.EqualValues(t, 1, writes.Load())
	}
}
