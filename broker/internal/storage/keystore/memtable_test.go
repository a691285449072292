package keystore

import (
	"errors"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/storage/storefs"
)

// fillInTurn writes the same keys to several stores, ten to a commit.
func fillInTurn(t testing.TB, writers []*writer, keys, size int) {
	for first := 0; first < keys; first += 10 {
		for _, w := range writers {
			require.NoError(t, w.putThrough(first, first+10, size))
		}
	}
}

// newSharingWriter returns the writer of an empty store in memory.
func newSharingWriter(t *testing.T, shared *Shared) *writer {
	return newWriter(t, Config{FS: storefs.NewMem(), Dir: testDir, Shared: shared})
}

// The stores become busy one after another, and their commits are smaller or larger than a memtable.
func TestMemTablesHaveTheSameLimitInEveryStore(t *testing.T) {
	const limit, keys = 512 << 10, 1500
	shared := NewShared(Options{CacheBytes: limit * memTableShare})
	var writers []*writer
	for _, perCommit := range []int{10, 100, 750, 10} {
		w := newSharingWriter(t, shared)
		for first := 0; first < keys; first += perCommit {
			require.NoError(t, w.putThrough(first, first+perCommit, 1000))
		}
		require.NoError(t, w.checkpoint())
		require.EqualValues(t, limit, w.db.Metrics().MemTable.Size, "with %d keys in a commit", perCommit)
		require.NoError(t, w.View(verify))
		writers = append(writers, w)
	}
	require.Positive(t, shared.memTables.Load())
	for _, w := range writers {
		require.NoError(t, w.Close())
	}
	require.Zero(t, shared.memTables.Load())
}

// The test counts the reads of one store, because the shared cache also counts the misses of the others' compactions.
func TestBusyStoresLeaveRoomForCachedBlocks(t *testing.T) {
	shared := NewShared(Options{CacheBytes: 16 << 20})
	var reads atomic.Int64
	counting := storefs.Faulty(storefs.NewMem(), func(op storefs.Op, _ string) error {
		if op == storefs.OpRead {
			reads.Add(1)
		}
		return nil
	})
	reader := newWriter(t, Config{FS: counting, Dir: testDir, Shared: shared})
	require.NoError(t, errors.Join(reader.put(0, 100, 1000), reader.checkpoint()))
	for range 36 {
		w := newSharingWriter(t, shared)
		fillInTurn(t, []*writer{w}, 300, 1000)
		require.NoError(t, w.checkpoint())
	}
	require.Greater(t, shared.memTables.Load(), shared.opts.CacheBytes)

	reads.Store(0)
	require.NoError(t, reader.View(verify))
	require.Positive(t, reads.Swap(0))
	require.NoError(t, reader.View(verify))
	require.Zero(t, reads.Load())
}

func TestLargeBatchesAreChargedUntilTheyAreFlushed(t *testing.T) {
	shared, diskResumes := NewShared(Options{}), make(chan struct{})
	slow := storefs.Faulty(storefs.NewMem(), func(_ storefs.Op, name string) error {
		if strings.HasSuffix(name, ".sst") {
			<-diskResumes
		}
		return nil
	})
	w := newWriter(t, Config{FS: slow, Dir: testDir, Shared: shared})
	assert.NoError(t, w.putThrough(0, 6000, 1000))
	assert.Greater(t, shared.memTables.Load(), int64(6000*1000))
	close(diskResumes)
	require.NoError(t, w.checkpoint())
	require.LessOrEqual(t, shared.memTables.Load(), 2*shared.memTableBytes())
}

func TestAStalledStoreLiftsTheThrottleOfTheOthers(t *testing.T) {
	shared := NewShared(Options{CacheBytes: 1 << 20})
	w, other := newSharingWriter(t, shared), newSharingWriter(t, shared)
	slots := &schedulerClient{scheduler: &shared.scheduler, ctx: t.Context()}
	for range maxCompactions {
		granted, _ := slots.TrySchedule()
		require.True(t, granted)
	}
	require.False(t, other.hasUrgentCompactions())

	done := make(chan error, 1)
	go func() {
		var err error
		for i := 0; i <= maxSublevels && err == nil; i++ { // Each checkpoint adds a sublevel.
			err = errors.Join(w.put(0, 100, 1000), w.checkpoint())
		}
		done <- err
	}()
	await(t, other.hasUrgentCompactions)
	for range maxCompactions {
		slots.Done()
	}
	require.NoError(t, <-done)
	require.False(t, other.hasUrgentCompactions())
}

// BenchmarkManyStores fills 64 stores that share the default cache, on real files.
func BenchmarkManyStores(b *testing.B) {
	shared, writers := NewShared(Options{}), make([]*writer, 64)
	for i := range writers {
		writers[i] = newWriter(b, Config{FS: storefs.OS, Dir: b.TempDir() + testDir, Shared: shared})
	}
	for b.Loop() {
		fillInTurn(b, writers, 20_000, 100)
	}
	b.ReportMetric(float64(shared.memTables.Load()>>20), "memtable-MiB")
}
