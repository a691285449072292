package keystore

import (
	"errors"
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/trunkline/trunkline/broker/internal/storage/storefs"
	"github.com/trunkline/trunkline/internal/engine/keyindex"
	"github.com/trunkline/trunkline/internal/testsize"
	"github.com/trunkline/trunkline/protocol/batch"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

const testDir = "/keys"

// writer writes keys to a store as the state machine does.
type writer struct {
	*Store
	summary keyindex.Summary
	random  *rand.ChaCha8
}

func newWriter(t testing.TB, cfg Config) *writer {
	s, err := Create(cfg)
	require.NoError(t, err)
	t.Cleanup(func() { assert.NoError(t, s.Close()) })
	return &writer{Store: s, summary: keyindex.Summary{Compacted: true}, random: rand.NewChaCha8([32]byte{})}
}

// keyOf scatters numbers over the key space.
func keyOf(n int) []byte { return fmt.Appendf(nil, "user/%016x", uint64(n)*0x9e3779b97f4a7c15) }

// put commits incompressible values of a size for the keys from first to end. The size 0 deletes them.
func (w *writer) put(first, end, size int) error {
	writes := make([]keyindex.Write, end-first)
	for i := range writes {
		if writes[i].Key = keyOf(first + i); size > 0 {
			writes[i].Value = make([]byte, size)
			_, _ = w.random.Read(writes[i].Value) // it never fails
		}
	}
	b := w.NewBatch()
	defer b.Discard()
	x := keyindex.Begin(b, &w.summary)
	x.Append(&batch.Header{BaseOffset: w.summary.Next, Count: uint32(len(writes))}, writes)
	if err := x.Finish(); err != nil {
		return err
	}
	return b.Commit()
}

func (w *writer) checkpoint() error {
	if err := w.Checkpoint(uint64(w.summary.Next)); err != nil {
		return err
	}
	return w.Prune()
}

func verify(v *keyindex.View) error { return v.Verify(func(int) error { return nil }) }

func diskBytes(t *testing.T, mem *storefs.Mem) (bytes int64) {
	entries, err := mem.ReadDir(testDir)
	require.NoError(t, err)
	for _, e := range entries {
		info, err := e.Info()
		require.NoError(t, err)
		bytes += info.Size()
	}
	return bytes
}

func await(t *testing.T, ok func() bool) {
	t.Helper()
	require.Eventually(t, ok, time.Minute, time.Millisecond)
}

// TestDeletingFreesTheDisk writes nothing after the deletion, and restarts before the space is reclaimed.
func TestDeletingFreesTheDisk(t *testing.T) {
	for _, size := range []int{1000, 512 << 10} {
		mem, keys := storefs.NewMem(), 6<<20/size
		w := newWriter(t, Config{FS: mem, Dir: testDir, Shared: NewShared(Options{ReclaimAfter: time.Hour})})
		require.NoError(t, errors.Join(w.put(0, keys, size), w.checkpoint(), w.put(1, keys, 0), w.checkpoint(), w.Close()))
		require.Positive(t, diskBytes(t, mem))

		var err error
		w.Store, err = Open(Config{FS: mem, Dir: testDir, Shared: NewShared(Options{ReclaimAfter: time.Nanosecond})}, uint64(w.summary.Next))
		require.NoError(t, err)
		await(t, func() bool {
			if w.HasObsoleteFiles() {
				assert.NoError(t, w.checkpoint())
			}
			return diskBytes(t, mem) < 1<<20
		})
		require.NoError(t, errors.Join(w.Scrub(func(int) error { return nil }), w.Close()))
	}
}

func TestReclaimAsksForACheckpoint(t *testing.T) {
	w := newWriter(t, Config{FS: storefs.NewMem(), Dir: testDir, Shared: NewShared(Options{ReclaimAfter: time.Nanosecond})})
	require.NoError(t, errors.Join(w.put(0, 4, 512<<10), w.checkpoint()))
	require.False(t, w.CheckpointDue())
	require.NoError(t, w.put(0, 4, 0))
	await(t, w.CheckpointDue)
	require.NoError(t, w.checkpoint())
	require.False(t, w.CheckpointDue())
}

func TestLargeValuesAreWrittenOnce(t *testing.T) {
	var blobs atomic.Int32
	fsys := storefs.Faulty(storefs.NewMem(), func(op storefs.Op, name string) error {
		if op == storefs.OpDatasync && strings.HasSuffix(name, ".blob") {
			blobs.Add(1)
		}
		return nil
	})
	w := newWriter(t, Config{FS: fsys, Dir: testDir})
	for i := range 40 {
		require.NoError(t, errors.Join(w.put(i, i+1, 64<<10), w.checkpoint()))
	}
	w.reclaim()
	require.NoError(t, w.View(verify))
	require.EqualValues(t, 40, blobs.Load())
}

// TestCheckpointSurvivesCompactions uses more stores than there are compactions, so that they wait for each other.
func TestCheckpointSurvivesCompactions(t *testing.T) {
	shared := NewShared(Options{CacheBytes: 1 << 20})
	var all sync.WaitGroup
	for range 2 * maxCompactions {
		mem := storefs.NewMem()
		w := newWriter(t, Config{FS: mem, Dir: testDir, Shared: shared})
		require.NoError(t, errors.Join(w.put(0, 100, 1000), w.checkpoint()))
		saved := w.summary
		all.Go(func() {
			for range 20 {
				assert.NoError(t, w.put(0, 100, 1000))
			}
			w.reclaim()
			assert.Eventually(t, w.HasObsoleteFiles, time.Minute, time.Millisecond)
			again, err := Open(Config{FS: mem.CrashClone(nil), Dir: testDir}, 100)
			if assert.NoError(t, err) {
				assert.NoError(t, errors.Join(again.View(func(v *keyindex.View) error {
					assert.Equal(t, saved, v.Summary)
					return verify(v)
				}), again.Close()))
			}
		})
	}
	all.Wait()
}

func TestScrubKeepsItsFiles(t *testing.T) {
	w := newWriter(t, Config{FS: storefs.NewMem(), Dir: testDir})
	require.NoError(t, errors.Join(w.put(0, 4, 64<<10), w.checkpoint()))
	replace := sync.OnceValue(func() error {
		err := w.put(0, 4, 0)
		w.reclaim()
		return errors.Join(err, w.checkpoint())
	})
	require.NoError(t, w.Scrub(func(int) error { return replace() }))
}

func TestIdleStoreReleasesItsMemory(t *testing.T) {
	shared := NewShared(Options{IdleAfter: -1})
	w := newWriter(t, Config{FS: storefs.NewMem(), Dir: testDir, Shared: shared})
	idle := func() bool {
		require.NoError(t, w.CloseIfIdle())
		return shared.open == 0 && shared.memTables.Load() == 0
	}
	for round := range 3 {
		require.NoError(t, w.put(100*round, 100*round+100, 1000))
		for range 2 {
			require.False(t, idle(), "it has no checkpoint of the last commit")
		}
		require.NoError(t, w.checkpoint())
		snapshot, err := w.Snapshot()
		require.NoError(t, err)
		for range 2 {
			require.False(t, idle(), "a snapshot is being sent")
		}
		snapshot.Release()
		await(t, idle)
		require.NoError(t, w.View(func(v *keyindex.View) error {
			require.Equal(t, w.summary, v.Summary)
			return verify(v)
		}))
	}
}

// TestFullDiskEndsCommits writes more than the memtables hold, which would block in Pebble for ever.
func TestFullDiskEndsCommits(t *testing.T) {
	errFull := errors.New("no space left")
	for _, failing := range []storefs.Op{storefs.OpOpen, storefs.OpWrite, storefs.OpDatasync} {
		failed := make(chan error, 1)
		w := newWriter(t, Config{Dir: testDir, OnFailed: func(err error) { failed <- err }, FS: storefs.Faulty(storefs.NewMem(), func(op storefs.Op, _ string) error {
			if op == failing {
				return errFull
			}
			return nil
		})})
		var err error
		for i := 0; err == nil; i++ {
			err = w.put(i, i+1, 512<<10)
		}
		require.ErrorIs(t, <-failed, errFull)
		require.ErrorIs(t, w.checkpoint(), errFull)
		require.NotErrorIs(t, w.Err(), keyindex.ErrDamaged)
	}
}

// TestCompactionFindsDamage makes each read of a compaction fail in turn.
func TestCompactionFindsDamage(t *testing.T) {
	mem := storefs.NewMem()
	w := newWriter(t, Config{FS: mem, Dir: testDir})
	require.NoError(t, errors.Join(w.put(0, 30, 1000), w.put(30, 34, 4*separateBytes), w.checkpoint(), w.Close()))
	for n := int32(1); ; n++ {
		var left atomic.Int32
		s, err := Open(Config{Dir: testDir, FS: storefs.Faulty(mem.Clone(), func(op storefs.Op, _ string) error {
			if op == storefs.OpRead && left.Add(-1) == 0 {
				return io.ErrUnexpectedEOF
			}
			return nil
		})}, 34)
		require.NoError(t, err)
		require.NoError(t, (&writer{Store: s, summary: w.summary}).put(2, 33, 0))
		left.Store(n)
		s.reclaim()
		unused := left.Swap(0) > 0
		if err := s.View(verify); err != nil {
			require.ErrorIs(t, err, keyindex.ErrDamaged)
		}
		require.NoError(t, s.Close())
		if unused {
			require.Greater(t, n, int32(3))
			return
		}
	}
}

var benchKeys = flag.Int("keys", 100_000, "how many keys BenchmarkKeys loads")

// BenchmarkKeys overwrites and reads random keys with values of 100 bytes, on real files.
func BenchmarkKeys(b *testing.B) {
	const perCommit = 100
	w, keys := newWriter(b, Config{FS: storefs.OS, Dir: b.TempDir() + testDir}), *benchKeys
	for i := 0; i < keys; i += perCommit {
		require.NoError(b, w.put(i, min(i+perCommit, keys), 100))
	}
	require.NoError(b, w.checkpoint())
	b.Run("get", func(b *testing.B) {
		for b.Loop() {
			require.NoError(b, w.View(func(v *keyindex.View) error {
				e, err := v.Entry(keyOf(rand.IntN(keys)))
				if err == nil {
					_, err = v.Value(e)
				}
				return err
			}))
		}
	})
	b.Run("put", func(b *testing.B) {
		for done := 0; done < b.N; done += perCommit {
			first := rand.IntN(max(1, keys-perCommit))
			require.NoError(b, w.put(first, first+min(perCommit, b.N-done), 100))
		}
		b.ReportMetric(float64(w.files.tableBytes.Load())/float64(keys), "disk-B/key")
	})
}

func TestWritesAskForACheckpointThatBoundsTheReplay(t *testing.T) {
	const size, keys = 512 << 10, maxReplayBytes / (512 << 10)
	w := newWriter(t, Config{FS: storefs.NewMem(), Dir: testDir})
	for i := range keys {
		require.False(t, w.CheckpointDue())
		require.NoError(t, w.put(i, i+1, size))
	}
	require.True(t, w.CheckpointDue())
	require.NoError(t, w.checkpoint())
	require.False(t, w.CheckpointDue())
}

// TestCheckpointsWithoutCommits covers an idle partition, whose Raft index grows with every election.
func TestCheckpointsWithoutCommits(t *testing.T) {
	for _, size := range []int{100, 2 * separateBytes} {
		cfg := Config{FS: storefs.NewMem(), Dir: testDir}
		w := newWriter(t, cfg)
		require.NoError(t, errors.Join(w.put(0, 10, size), w.Checkpoint(1), w.Close()))
		for index := uint64(1); index <= 6; index++ {
			var err error
			w.Store, err = Open(cfg, index)
			require.NoError(t, err)
			require.NoError(t, w.View(func(v *keyindex.View) error {
				require.Equal(t, w.summary, v.Summary)
				return verify(v)
			}))
			if index == 3 {
				require.NoError(t, w.put(10, 20, size))
			}
			require.NoError(t, errors.Join(w.Checkpoint(index+1), w.Checkpoint(index+1), w.Prune(), w.Close()))
		}
	}
}

// fullDisk is below its reserve, and has room for a number of bytes.
type fullDisk struct{ room atomic.Uint64 }

func (*fullDisk) Low() bool                  { return true }
func (d *fullDisk) Fits(bytes uint64) bool   { return bytes <= d.room.Load() }
func (d *fullDisk) Borrow(bytes uint64) bool { return d.Fits(bytes) }
func (*fullDisk) Return(uint64)              {}

// TestReclaimOnAFullDisk deletes too little for a reclaim on any other disk.
func TestReclaimOnAFullDisk(t *testing.T) {
	for _, size := range testsize.Pick([]int{4 << 10, 256 << 10}, []int{256 << 10}) {
		mem, disk, keys := storefs.NewMem(), &fullDisk{}, 10<<20/size
		w := newWriter(t, Config{FS: mem, Dir: testDir, Shared: NewShared(Options{ReclaimAfter: time.Hour, Disk: disk})})
		disk.room.Store(1 << 30)
		require.NoError(t, w.put(0, keys, size))
		w.reclaim()
		require.NoError(t, w.checkpoint())
		disk.room.Store(0)
		for n := 0; n < keys; n += 5 {
			require.NoError(t, w.put(n, n+1, 0))
		}
		require.NotNil(t, w.reclaimer.timer)
		w.reclaim()
		require.NoError(t, w.Err())
		require.Positive(t, w.garbage.Load(), "without room, the reclaim is postponed")

		disk.room.Store(12 << 20)
		w.reclaim()
		await(t, func() bool { return assert.NoError(t, w.checkpoint()) && diskBytes(t, mem) < 9<<20 })
		require.NoError(t, w.View(verify))
	}
}

func TestSmallStoresLeaveTheCacheUsable(t *testing.T) {
	shared := NewShared(Options{CacheBytes: 2 << 20})
	for range 16 {
		w := newWriter(t, Config{FS: storefs.NewMem(), Dir: testDir, Shared: shared})
		require.NoError(t, w.put(0, 100, 100))
		require.NoError(t, w.checkpoint())
		before := shared.blocks.Size()
		require.NoError(t, w.View(verify))
		require.Greater(t, shared.blocks.Size(), before)
	}
}
