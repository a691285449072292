package keystore

import (
	"bytes"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/trunkline/trunkline/internal/engine/keyindex"
	"github.com/trunkline/trunkline/internal/wait"
)

const (
	// minGarbageBytes is the least that is worth a compaction for the sake of space.
	minGarbageBytes = 1 << 20
	// reclaimPause is how many times longer than the last reclaim the store waits before the next one.
	reclaimPause = 20
	// roomCheck is how often a reclaim that waits for a checkpoint looks at the disk.
	roomCheck = 100 * time.Millisecond
	// futileRoomChecks leave time for the next measurement of the disk, before a reclaim is postponed.
	futileRoomChecks = 12
)

// errNoRoom postpones a reclaim.
var errNoRoom = errors.New("keystore: the disk has no room for a compaction")

// reclaimer compacts all tables once enough was deleted. Pebble compacts only when more is written, so a store that has
// become idle would keep deleted rows for ever. Store.mu guards the fields that are not atomic.
type reclaimer struct {
	timer    *time.Timer   // not nil from when a reclaim is scheduled until it has ended
	took     time.Duration // by the last reclaim
	finished atomic.Bool   // a reclaim has ended since the last checkpoint, or waits for the next

	rewritesBlobs atomic.Bool
	eraser        eraser
}

func (r *reclaimer) stop() {
	if r.timer != nil {
		r.timer.Stop()
	}
	if r.eraser.timer != nil {
		r.eraser.timer.Stop()
	}
}

// scheduleReclaim compares the garbage with the size of the tables, because blob files are rarely rewritten. On a full
// disk, any garbage is worth the work. The caller holds mu.
func (s *Store) scheduleReclaim() {
	r, garbage := &s.reclaimer, s.garbage.Load()
	due := garbage >= minGarbageBytes && (garbage >= s.files.tableBytes.Load()/4 || s.shared.opts.Disk.Low())
	if s.scheduleErasure(); r.timer == nil && (due || r.eraser.due) && s.Err() == nil {
		pause := reclaimPause * r.took
		if s.shared.opts.Disk.Low() {
			pause = r.took
		}
		r.timer = time.AfterFunc(max(s.shared.opts.ReclaimAfter, pause), s.reclaim)
	}
}

func (s *Store) reclaim() {
	db, err := s.acquire()
	garbage := s.garbage.Load()
	if err == nil {
		defer s.release()
		_, err = s.writeBack(db) // Pebble must have the deletions that garbage counts.
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	r := &s.reclaimer
	if err == nil && r.eraser.due {
		s.erase(db, garbage)
	} else if err == nil && s.awaitSnapshots() {
		s.mu.Unlock()
		began := time.Now()
		if err := s.compactAll(db); err == nil {
			s.garbage.Add(-max(0, garbage-1)) // an erasure must follow, even after a restart
		} else if !errors.Is(err, errNoRoom) {
			_ = s.fail(err)
		}
		s.mu.Lock()
		r.took = time.Since(began)
		r.finished.Store(true)
	}
	r.timer = nil
	s.scheduleReclaim()
}

// withRoom runs a compaction once the disk has room for an output of some size. The last checkpoint keeps the
// inputs of earlier compactions, so it asks for a new checkpoint, and waits for as long as that may help.
func (s *Store) withRoom(size uint64, compact func() error) error {
	disk := s.shared.opts.Disk
	for futile := 0; !disk.Borrow(size); futile++ {
		if s.files.obsoleteBytes.Load() >= minGarbageBytes || disk.Fits(size) {
			futile = 0
		}
		s.reclaimer.finished.Store(true)
		if futile == futileRoomChecks || !wait.For(s.ctx, roomCheck) {
			return errNoRoom
		}
	}
	defer disk.Return(size)
	return compact()
}

// compactTables compacts all tables at once if the disk has room for their copies, and otherwise the key range of one
// table of the last level at a time.
func (s *Store) compactTables(db *pebble.DB) error {
	from, end := []byte{0}, []byte{0xff}
	if disk, size := s.shared.opts.Disk, 2*uint64(s.files.tableBytes.Load()); disk.Borrow(size) {
		defer disk.Return(size)
		return db.Compact(s.ctx, from, end, true)
	}
	levels, err := db.SSTables()
	if err != nil {
		return err
	}
	for _, table := range levels[len(levels)-1] {
		if to := table.Largest.UserKey; bytes.Compare(from, to) < 0 {
			if err := s.withRoom(table.Size, func() error { return db.Compact(s.ctx, from, to, false) }); err != nil {
				return err
			}
			from = append(slices.Clip(to), 0)
		}
	}
	return db.Compact(s.ctx, from, end, false)
}

// compactAll removes deleted rows. A blob file goes only with its last value, so it then moves live values to new files,
// one table at a time, while blob files take much more space than all live records.
func (s *Store) compactAll(db *pebble.DB) error {
	if err := s.compactTables(db); err != nil {
		return err
	}
	levels, err := db.SSTables()
	if err != nil {
		return err
	}
	for _, table := range levels[len(levels)-1] {
		if len(table.GetBlobReferenceFiles()) == 0 {
			continue
		}
		var live uint64
		if err := s.View(func(v *keyindex.View) error { live = v.ValueBytes(); return nil }); err != nil {
			return err
		}
		tolerated := live / 2
		if s.shared.opts.Disk.Low() {
			tolerated = live / 16
		}
		if db.Metrics().BlobFiles.LiveSize <= live+tolerated {
			break
		}
		if err := s.rewriteTable(db, &table); err != nil {
			return err
		}
	}
	return nil
}

// rewriteTable rewrites a table of the last level, and moves its values to new blob files.
func (s *Store) rewriteTable(db *pebble.DB, table *pebble.SSTableInfo) error {
	from, to := table.Smallest.UserKey, append(slices.Clip(table.Largest.UserKey), 0)
	size, err := db.EstimateDiskUsage(from, table.Largest.UserKey) // with its values in blob files
	if err != nil {
		return err
	}
	return s.withRoom(size, func() error {
		s.reclaimer.rewritesBlobs.Store(true)
		defer s.reclaimer.rewritesBlobs.Store(false)
		// Pebble rewrites a table of the last level only to merge something into it. The store has no range keys, so
		// deleting them changes no row.
		if err := db.RangeKeyDelete(from, to, pebble.NoSync); err != nil {
			return err
		}
		return db.Compact(s.ctx, from, to, false)
	})
}

// HasObsoleteFiles reports whether a new checkpoint may free disk space, even without a commit. Pebble removes files only
// a little after a reclaim has ended.
func (s *Store) HasObsoleteFiles() bool {
	return s.files.obsoleteBytes.Load() > 0 || s.reclaimer.finished.Load()
}

// CheckpointDue reports whether a restart would have to replay more than maxReplayBytes, or whether deleted rows have been
// compacted away and only the last checkpoint keeps their space.
func (s *Store) CheckpointDue() bool {
	return s.unsaved.Load() >= maxReplayBytes ||
		s.reclaimer.finished.Load() && s.files.obsoleteBytes.Load() > 0
}

// Reclaiming reports whether a reclaim is scheduled or running, and whether an erasure is scheduled.
func (s *Store) Reclaiming() (reclaim, erasure bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.reclaimer.timer != nil, s.reclaimer.eraser.timer != nil
}
