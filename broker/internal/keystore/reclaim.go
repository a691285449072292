package keystore

import (
	"slices"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/trunkline/trunkline/internal/keyindex"
	"github.com/trunkline/trunkline/protocol"
)

const (
	// minGarbageBytes is the least that is worth a compaction or a checkpoint of its own.
	minGarbageBytes = 1 << 20
	// reclaimPause is how many times longer than the last reclaim the store waits before the next one.
	reclaimPause = 20
)

// reclaimer compacts all tables once enough was deleted. Pebble compacts only when more is written, so a store that has
// become idle would keep deleted rows for ever. Store.mu guards the fields that are not atomic.
type reclaimer struct {
	timer    *time.Timer   // not nil from when a reclaim is scheduled until it has ended
	took     time.Duration // by the last reclaim
	held     int           // snapshots of slow readers, which keep deleted rows
	finished atomic.Bool   // a reclaim has ended since the last checkpoint

	rewritesBlobs atomic.Bool
}

func (r *reclaimer) stop() {
	if r.timer != nil {
		r.timer.Stop()
	}
}

// scheduleReclaim compares the garbage with the size of the tables, because blob files are rarely rewritten. The caller
// holds mu.
func (s *Store) scheduleReclaim() {
	r := &s.reclaimer
	if r.timer == nil && s.garbage.Load() >= max(minGarbageBytes, s.files.tableBytes.Load()/4) && s.Err() == nil {
		r.timer = time.AfterFunc(max(s.shared.opts.ReclaimAfter, reclaimPause*r.took), s.reclaim)
	}
}

func (s *Store) reclaim() {
	db, err := s.acquire()
	s.mu.Lock()
	defer s.mu.Unlock()
	r := &s.reclaimer
	if err == nil && r.held == 0 {
		s.mu.Unlock()
		began, garbage := time.Now(), s.garbage.Load()
		if err := s.compactAll(db); err != nil {
			_ = s.fail(err)
		}
		s.garbage.Add(-garbage)
		s.mu.Lock()
		r.took = time.Since(began)
		r.finished.Store(true)
	}
	if err == nil {
		s.releaseLocked()
	}
	r.timer = nil
	s.scheduleReclaim()
}

// compactAll removes deleted rows. A blob file goes only with its last value, so it then moves live values to new files,
// one table at a time, while blob files take half as much again as all live records.
func (s *Store) compactAll(db *pebble.DB) error {
	if err := db.Compact(s.ctx, []byte{0}, []byte{0xff}, true); err != nil {
		return err
	}
	levels, err := db.SSTables()
	if err != nil {
		return err
	}
	defer s.reclaimer.rewritesBlobs.Store(false)
	for _, table := range levels[len(levels)-1] {
		if len(table.GetBlobReferenceFiles()) == 0 {
			continue
		}
		var live uint64
		if err := s.View(func(v *keyindex.View) error { live = v.Bytes; return nil }); err != nil {
			return err
		}
		if db.Metrics().BlobFiles.LiveSize <= live+live/2 {
			break
		}
		s.reclaimer.rewritesBlobs.Store(true)
		// Pebble rewrites a table of the last level only to merge something into it. No row has so long a key.
		unused := slices.Concat(table.Smallest.UserKey, make([]byte, protocol.MaxKeyBytes+1))
		if err := db.Delete(unused, pebble.NoSync); err != nil {
			return err
		}
		if err := db.Compact(s.ctx, unused, append(unused, 0), false); err != nil {
			return err
		}
	}
	return nil
}

// HasObsoleteFiles reports whether a new checkpoint would free disk space, even without a commit.
func (s *Store) HasObsoleteFiles() bool { return s.files.obsoleteBytes.Load() > 0 }

// CheckpointDue reports whether a restart would have to replay more than maxReplayBytes, or whether deleted rows have been
// compacted away and only the last checkpoint keeps their space.
func (s *Store) CheckpointDue() bool {
	return s.unsaved.Load() >= maxReplayBytes ||
		s.reclaimer.finished.Load() && s.files.obsoleteBytes.Load() >= minGarbageBytes
}
