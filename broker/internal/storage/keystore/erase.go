package keystore

import (
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/trunkline/trunkline/internal/engine/keyindex"
	"github.com/trunkline/trunkline/internal/wait"
)

// snapshotCheck is how often a reclaim looks whether the readers that it waits for have finished.
const snapshotCheck = time.Second

// eraser schedules erasures. An erasure is a reclaim that leaves no deleted value of a bucket in any file, however little
// space that frees. Store.mu guards the fields.
type eraser struct {
	timer  *time.Timer   // not nil from when an erasure is scheduled until it begins
	due    bool          // the next reclaim is an erasure
	took   time.Duration // by the last one
	exempt bool          // the store is not that of a bucket, and cannot become one
}

// scheduleErasure is called with mu held.
func (s *Store) scheduleErasure() {
	e := &s.reclaimer.eraser
	if e.timer != nil || e.exempt || s.garbage.Load() == 0 || s.Err() != nil {
		return
	}
	e.timer = time.AfterFunc(max(s.shared.opts.EraseAfter, reclaimPause*e.took), func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		if e.due = s.garbage.Load() > 0; !e.due {
			e.timer = nil
		}
		s.scheduleReclaim()
	})
}

// erase runs an erasure of so much garbage. The caller holds mu, which it releases meanwhile.
func (s *Store) erase(db *pebble.DB, garbage int64) {
	e := &s.reclaimer.eraser
	e.timer, e.due = nil, false
	if !s.awaitSnapshots() {
		return
	}
	s.mu.Unlock()
	began, bucket := time.Now(), false
	err := s.View(func(v *keyindex.View) error { bucket = v.IsBucket(); return nil })
	if err == nil && bucket {
		err = s.eraseDeleted(db)
	}
	s.mu.Lock()
	switch {
	case err == nil && bucket:
		s.garbage.Add(-garbage)
		s.reclaimer.finished.Store(true)
	case err == nil:
		e.exempt = true
	case !errors.Is(err, errNoRoom) && !errors.As(err, new(*ReadError)):
		_ = s.fail(err)
	}
	e.took = time.Since(began)
}

// awaitSnapshots waits for the snapshots that are open now, and reports whether the store is still usable. Later ones
// cannot keep what is deleted already, so overlapping readers do not prevent a reclaim. The caller holds mu.
func (s *Store) awaitSnapshots() bool {
	s.dropLatest()
	older := slices.Collect(maps.Keys(s.snapshots))
	for s.Err() == nil && slices.ContainsFunc(older, func(n *Snapshot) bool { return n.refs > 0 }) {
		s.mu.Unlock()
		wait.For(s.ctx, snapshotCheck)
		s.mu.Lock()
	}
	return s.Err() == nil
}

// eraseDeleted compacts all tables into the last level. It then rewrites those in which a snapshot has preserved deleted
// rows, and moves the live values out of the blob files for as long as these have others.
func (s *Store) eraseDeleted(db *pebble.DB) error {
	if err := s.compactTables(db); err != nil {
		return err
	}
	// Other compactions may replace tables meanwhile, so each step looks for the table that follows the previous one.
	for from := []byte{0}; ; {
		levels, err := db.SSTables(pebble.WithKeyRangeFilter(from, []byte{0xff}), pebble.WithProperties())
		if err != nil {
			return s.readFailed(err)
		}
		blobs, tables := db.Metrics().BlobFiles, levels[len(levels)-1]
		movesValues := blobs.ValueSize > blobs.ReferencedValueSize
		i := slices.IndexFunc(tables, func(t pebble.SSTableInfo) bool {
			return t.Properties.SnapshotPinnedKeys > 0 || movesValues && len(t.GetBlobReferenceFiles()) > 0
		})
		if i < 0 {
			return nil
		}
		if err := s.rewriteTable(db, &tables[i]); err != nil {
			return err
		}
		from = append(slices.Clip(tables[i].Largest.UserKey), 0)
	}
}
