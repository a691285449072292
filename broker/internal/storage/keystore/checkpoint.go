package keystore

import (
	"cmp"
	"errors"
	"path/filepath"
	"strings"

	"github.com/cockroachdb/pebble/v2"

	"github.com/trunkline/trunkline/broker/internal/storage/storefs"
	"github.com/trunkline/trunkline/internal/engine/keyindex"
)

// maxReplayBytes is how many bytes of rows make a checkpoint due. Replaying a record costs a lookup in the index, which is far
// more than copying it, so the periodic checkpoints alone would leave minutes of work for a restart.
const maxReplayBytes = 16 << 20

// Checkpoint makes everything that was committed durable, under the given Raft index. Earlier checkpoints stay usable
// until Prune, unless they have the same index. An error is final.
func (s *Store) Checkpoint(index uint64) error {
	db, err := s.acquire()
	if err != nil {
		return s.fail(err)
	}
	defer s.release()
	s.reclaimer.finished.Store(false)
	m, err := s.capture(db, index)
	if err != nil {
		return s.fail(err)
	}
	if err := s.save(m); err != nil {
		return s.fail(&writeError{err})
	}
	s.dirty = false
	s.unsaved.Store(0)
	return nil
}

// capture flushes the table and the memtables, and pins the files that then make up the database.
func (s *Store) capture(db *pebble.DB, index uint64) (*manifest, error) {
	if s.dirty {
		if err := s.drainTable(db); err != nil {
			return nil, err
		}
		flushed, err := db.AsyncFlush()
		if err != nil {
			return nil, err
		}
		select {
		case <-flushed:
			if s.pressure.memTables > 0 { // The charge may include memtables that were waiting for a flush.
				s.chargeMemTables(memTableGrowth(db.Metrics()))
			}
		case <-s.ctx.Done():
		}
	}
	m := &manifest{index: index, garbage: s.garbage.Load(), data: map[string]int64{}}
	s.fs.linked = m.data
	if err := cmp.Or(db.Checkpoint(checkpointDir), s.Err()); err != nil {
		return nil, err
	}
	if err := m.takeMetadata(s.fs.MemFS); err != nil {
		return nil, err
	}
	// Pebble copies only as much of its manifest as it has written since it opened the database. That is nothing until the
	// first flush or compaction, which begins a manifest with a new name. Until then, the one that it opened is current.
	for name, contents := range s.fs.opened {
		if _, current := m.metadata[name]; current && strings.HasPrefix(name, "MANIFEST-") {
			m.metadata[name] = contents
		}
	}
	return m, nil
}

func (s *Store) save(m *manifest) error {
	fsys, dir := s.files.fs, s.files.dir
	if s.saved == nil {
		if err := fsys.SyncDir(filepath.Dir(dir)); err != nil {
			return err
		}
	}
	// Pebble has synced the contents of the data files. Their names must be durable before the manifest can be.
	if err := fsys.SyncDir(dir); err != nil {
		return err
	}
	s.checkpoints.Lock()
	defer s.checkpoints.Unlock()
	if err := storefs.WriteFileAtomic(fsys, s.files.path(manifestName(m.index)), m.encode()); err != nil {
		return err
	}
	if s.saved != nil {
		s.superseded = append(s.superseded, s.saved)
	}
	m.metadata, s.saved = nil, m
	return nil
}

// Prune deletes all checkpoints but the last, and the files that only they need.
func (s *Store) Prune() (err error) {
	for _, m := range s.superseded {
		if m.index != s.saved.index {
			err = errors.Join(err, s.files.fs.Remove(s.files.path(manifestName(m.index))))
		}
		err = errors.Join(err, s.files.unpin(m))
	}
	s.superseded = nil
	return err
}

// Scrub reads the last checkpoint from the disk and verifies it; see Verify. Damage is final for the store.
func (s *Store) Scrub(progress func(bytes int) error) error {
	saved, err := s.openSaved()
	if saved != nil {
		err = saved.Verify(func(bytes int) error { return cmp.Or(s.Err(), progress(bytes)) })
		err = errors.Join(err, saved.Close(), s.files.unpin(saved.saved))
	}
	if errors.Is(err, keyindex.ErrDamaged) {
		return s.fail(err) // after Close, when the files may be gone, this returns ErrClosed
	}
	return err
}

// openSaved opens the last checkpoint and pins its files. It returns nil if there is none.
func (s *Store) openSaved() (*Store, error) {
	s.checkpoints.Lock()
	defer s.checkpoints.Unlock()
	if err := s.Err(); err != nil || s.saved == nil {
		return nil, err
	}
	saved, err := OpenReadOnly(s.files.fs, s.files.dir, s.saved.index)
	if err != nil {
		return nil, err
	}
	for name := range saved.saved.data {
		s.files.pin(name)
	}
	return saved, nil
}
