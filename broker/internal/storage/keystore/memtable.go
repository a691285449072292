package keystore

import (
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/trunkline/trunkline/internal/wait"
)

const (
	// regulateEvery is how many bytes are committed between two looks at Pebble's metrics.
	regulateEvery = 64 << 10
	// Commits wait while a store has maxMemTables full memtables, or maxSublevels overlapping tables in level 0.
	maxMemTables = 4
	maxSublevels = 20
	stallPause   = time.Millisecond
	// flushPercent is how full a memtable that must not grow may get. It is below 50 because sizes are estimates.
	flushPercent = 40
)

// pressure is what a store knows about its memtables, in bytes.
type pressure struct {
	unchecked int64 // committed since the last look at the metrics
	unflushed int64 // committed since the last forced flush
	capacity  int64 // of one memtable; 0 until the store counts in Shared.busyStores
	memTables int64 // the store's part of Shared.memTables
}

// limitMemTable flushes a memtable that must not grow. It runs before a commit, because Pebble doubles a memtable that has
// been half full, and never shrinks it. A batch that fills half of one by itself therefore still enlarges it.
func (s *Store) limitMemTable(db *pebble.DB, incoming int64) error {
	p := &s.pressure
	capacity := max(p.capacity, baseMemTableBytes/2)
	if p.unflushed == 0 || p.unflushed+incoming <= capacity*flushPercent/100 || s.shared.allowsMemTable(2*capacity) {
		return nil
	}
	p.unflushed = 0
	_, err := db.AsyncFlush()
	return err
}

// allowsMemTable reports whether a store's memtables may grow to a size. Each busy store gets at least an equal part of
// the cache, because those that grew first cannot give their memory back.
func (s *Shared) allowsMemTable(size int64) bool {
	growth := 2*size - baseMemTableBytes // Pebble keeps a second one for reuse
	return s.memTables.Load() <= s.opts.CacheBytes/2 || growth*s.busyStores.Load() <= s.opts.CacheBytes
}

// regulate accounts for a commit, and waits while flushes or compactions are far behind.
func (s *Store) regulate(db *pebble.DB, committed int64) error {
	p := &s.pressure
	p.unflushed += committed
	if p.unchecked += committed; p.unchecked < regulateEvery {
		return nil
	}
	p.unchecked = 0
	m := db.Metrics()
	for ; m.MemTable.Size >= maxMemTables*memTableBytes || m.Levels[0].Sublevels >= maxSublevels; m = db.Metrics() {
		if s.behind.Store(true); !wait.For(s.ctx, stallPause) {
			return s.Err()
		}
	}
	s.behind.Store(m.Levels[0].Sublevels >= maxSublevels/2)
	s.chargeMemTables(m)
	return nil
}

// chargeMemTables updates the store's part of the shared totals.
func (s *Store) chargeMemTables(m *pebble.Metrics) {
	p := &s.pressure
	if p.capacity == 0 {
		s.shared.busyStores.Add(1)
	}
	// Pebble reports only the sum. The newest memtable is the largest, so the mean errs towards an early flush.
	p.capacity = int64(m.MemTable.Size) / m.MemTable.Count
	size := max(0, int64(m.MemTable.Size+m.MemTable.ZombieSize)-baseMemTableBytes)
	s.shared.memTables.Add(size - p.memTables)
	p.memTables = size
}

// releaseMemTables removes a closed database from the shared totals.
func (s *Store) releaseMemTables() {
	if s.pressure.capacity > 0 {
		s.shared.busyStores.Add(-1)
	}
	s.shared.memTables.Add(-s.pressure.memTables)
	s.pressure = pressure{}
}
