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
	capacity  int64 // of one memtable
	memTables int64 // the store's part of Shared.memTables
}

// limitMemTable keeps the memtable from growing once all stores together have used their part of the cache. It runs
// before a commit, because Pebble doubles a memtable that has been half full, and never shrinks it.
func (s *Store) limitMemTable(db *pebble.DB, incoming int64) error {
	p := &s.pressure
	room := max(p.capacity, baseMemTableBytes/2) * flushPercent / 100
	if p.unflushed == 0 || p.unflushed+incoming <= room || s.shared.memTables.Load() <= s.shared.opts.CacheBytes/2 {
		return nil
	}
	p.unflushed = 0
	_, err := db.AsyncFlush()
	return err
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
	// Pebble reports only the sum. The newest memtable is the largest, so the mean errs towards an early flush.
	p.capacity = int64(m.MemTable.Size) / m.MemTable.Count
	size := max(0, int64(m.MemTable.Size+m.MemTable.ZombieSize)-baseMemTableBytes)
	s.shared.memTables.Add(size - p.memTables)
	p.memTables = size
	return nil
}
