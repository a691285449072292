package keystore

import (
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/trunkline/trunkline/internal/wait"
)

const (
	// A memtable starts with minMemTableBytes, and Pebble doubles it as it fills, up to Shared.memTableBytes.
	minMemTableBytes = 256 << 10
	maxMemTableBytes = 4 << 20
	// memTableShare is the part of Options.CacheBytes to which one memtable may grow.
	memTableShare = 32
	// baseMemTableBytes is what every open database takes: its first memtable, and one that Pebble keeps for reuse.
	baseMemTableBytes = 2 * minMemTableBytes

	// regulateEvery is how many bytes are committed between two looks at Pebble's metrics.
	regulateEvery = 64 << 10
	// Commits wait while a store has maxBufferedBytes of memtables, or maxSublevels overlapping tables in level 0.
	maxBufferedBytes = 16 << 20
	maxSublevels     = 20
	stallPause       = time.Millisecond
)

// pressure is what a store knows about its memtables, in bytes.
type pressure struct {
	unchecked int64 // committed since the last look at the metrics
	memTables int64 // the store's part of Shared.memTables
}

// memTableBytes returns the size to which a memtable may grow. It is the same for all stores, because Pebble never shrinks
// a memtable: with a common budget, the stores that grew first would keep it, and the others would write tiny files.
func (s *Shared) memTableBytes() int64 {
	return min(max(s.opts.CacheBytes/memTableShare, minMemTableBytes), maxMemTableBytes)
}

// regulate accounts for a commit, and waits while flushes or compactions are far behind.
func (s *Store) regulate(db *pebble.DB, committed int64) error {
	p := &s.pressure
	if p.unchecked += committed; p.unchecked < regulateEvery {
		return nil
	}
	p.unchecked = 0
	m := db.Metrics()
	if mustStall(m) {
		s.chargeMemTables(memTableGrowth(m))
		s.shared.stalled.Add(1)
		defer s.shared.stalled.Add(-1)
	}
	for ; mustStall(m); m = db.Metrics() {
		if !wait.For(s.ctx, stallPause) {
			return s.Err()
		}
	}
	s.behind.Store(m.Levels[0].Sublevels >= maxSublevels/2)
	s.chargeMemTables(memTableGrowth(m))
	return nil
}

func mustStall(m *pebble.Metrics) bool {
	return m.MemTable.Size >= maxBufferedBytes || m.Levels[0].Sublevels >= maxSublevels
}

// hasUrgentCompactions reports whether the store's compactions must not be throttled. A stalled store may be waiting for
// the slot of any other store's compaction.
func (s *Store) hasUrgentCompactions() bool { return s.behind.Load() || s.shared.stalled.Load() > 0 }

// memTableGrowth includes large batches that wait for a flush. Pebble subtracts those from ZombieSize, which then wraps.
func memTableGrowth(m *pebble.Metrics) int64 {
	return max(0, int64(m.MemTable.Size)+max(0, int64(m.MemTable.ZombieSize))-baseMemTableBytes)
}

// chargeMemTables sets the store's part of the shared total. The database's caches must not have been released.
func (s *Store) chargeMemTables(growth int64) {
	if change := growth - s.pressure.memTables; change != 0 {
		s.pressure.memTables = growth
		s.shared.addMemTables(change)
	}
}
