package keystore

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/storage/storefs"
)

// fillInTurn writes the same keys to several stores, ten to a commit.
func fillInTurn(t testing.TB, writers []*writer, keys, size int) {
	for first := 0; first < keys; first += 10 {
		for _, w := range writers {
			require.NoError(t, w.put(first, first+10, size))
		}
	}
}

func TestMemTablesGrowOnlyWhileTheCacheHasRoom(t *testing.T) {
	for cache, want := range map[int64]int{1 << 20: 512 << 10, 256 << 20: memTableBytes} {
		shared, writers := NewShared(Options{CacheBytes: cache}), make([]*writer, 4)
		for i := range writers {
			writers[i] = newWriter(t, Config{FS: storefs.NewMem(), Dir: testDir, Shared: shared})
		}
		fillInTurn(t, writers, 3500, 1000)
		for _, w := range writers {
			require.NoError(t, w.checkpoint())
			require.EqualValues(t, want, w.db.Metrics().MemTable.Size, "with a cache of %d bytes", cache)
			require.NoError(t, w.View(verify))
			require.NoError(t, w.Close())
		}
		require.Zero(t, shared.memTables.Load())
		require.Zero(t, shared.busyStores.Load())
	}
}

func TestALateStoreGetsItsPartOfTheCache(t *testing.T) {
	shared, growth := NewShared(Options{CacheBytes: 8 << 20}), int64(0)
	for range 2 {
		w := newWriter(t, Config{FS: storefs.NewMem(), Dir: testDir, Shared: shared})
		fillInTurn(t, []*writer{w}, 6000, 1000)
		require.NoError(t, w.checkpoint())
		size := int64(w.db.Metrics().MemTable.Size)
		require.GreaterOrEqual(t, size, int64(2<<20))
		growth += 2*size - baseMemTableBytes
		require.Greater(t, shared.memTables.Load(), shared.opts.CacheBytes/2)
		require.LessOrEqual(t, shared.memTables.Load(), growth, "flushed memtables are still charged")
	}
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
