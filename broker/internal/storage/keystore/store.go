package keystore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/trunkline/trunkline/broker/internal/storage/storefs"
	"github.com/trunkline/trunkline/internal/engine/keyindex"
	"github.com/trunkline/trunkline/internal/wait"
)

// ErrClosed is returned by every call after Close.
var ErrClosed = errors.New("keystore: the store is closed")

// Config says what a Store works on.
type Config struct {
	FS     storefs.FS
	Dir    string       // of this store alone
	Shared *Shared      // nil: the store has resources of its own
	Log    *slog.Logger // nil: none
	// OnFailed is called once, with the error that is final for the store. It must not block or use the store. Optional.
	OnFailed func(error)
}

// Store is the key index of one replica. One goroutine at a time, the writer, may use a Batch or call Checkpoint, Prune,
// CloseIfIdle or Close. All other methods are safe for concurrent use.
type Store struct {
	shared   *Shared
	log      *slog.Logger
	onFailed func(error)
	readOnly bool
	files    dataFiles

	ctx     context.Context // ends with a failure or Close, which is its cause
	cancel  context.CancelCauseFunc
	closing chan struct{}
	failing sync.Once
	users   sync.WaitGroup // calls that use db

	// tableLock is held by an open batch and by a write-back, which may wait for the disk. It is taken before mu, and
	// guards the following. Replacing table needs both.
	tableLock chan struct{}
	table     *table // what is committed and not yet in db
	recent    rowCache

	mu        sync.Mutex
	db        *pebble.DB // guarded by mu, like the following; nil until the first use, and while the store is idle
	fs        *fileSystem
	uses      int                    // the counter of users
	used      bool                   // since the last idle check
	snapshots map[*Snapshot]struct{} // those that are open
	latest    *Snapshot              // of the last commit, if a reader has asked for it
	reclaimer reclaimer

	// checkpoints guards the manifest files. The writer holds it to change saved, which it may read without a lock.
	checkpoints sync.Mutex
	saved       *manifest // has no metadata, to save memory; nil before the first checkpoint

	garbage atomic.Int64 // bytes that were deleted since space was last reclaimed; 0 only if all of them are erased
	behind  atomic.Bool  // level 0 is halfway to stalling commits

	unsaved atomic.Int64 // bytes committed since the last checkpoint

	// The writer owns the following.
	superseded []*manifest // checkpoints that wait for Prune
	dirty      bool        // there was a commit since the last checkpoint
	written    bool        // there was a commit since the last idle check
	idleCheck  time.Time
	pressure   pressure
}

func newStore(cfg Config, m *manifest) *Store {
	s := &Store{
		shared: cfg.Shared, log: cmp.Or(cfg.Log, slog.New(slog.DiscardHandler)), onFailed: cfg.OnFailed, saved: m,
		files:   dataFiles{fs: cfg.FS, dir: cfg.Dir, byName: map[string]*dataFile{}},
		closing: make(chan struct{}), snapshots: map[*Snapshot]struct{}{}, idleCheck: time.Now(),
		table: newTable(), tableLock: make(chan struct{}, 1),
	}
	if s.shared == nil {
		s.shared = NewShared(Options{})
	}
	s.recent.shared = s.shared
	s.ctx, s.cancel = context.WithCancelCause(context.Background())
	if m != nil {
		s.garbage.Store(m.garbage)
		for name, size := range m.data {
			s.files.add(name, size)
			s.files.pin(name)
		}
	}
	return s
}

// Create returns an empty store, in place of whatever the directory held. It does not fsync.
func Create(cfg Config) (*Store, error) {
	if err := cfg.FS.RemoveAll(cfg.Dir); err != nil {
		return nil, err
	}
	if err := cfg.FS.MkdirAll(cfg.Dir); err != nil {
		return nil, err
	}
	return newStore(cfg, nil), nil
}

// Open returns the store as it was at the checkpoint with a Raft index, and deletes all other files.
func Open(cfg Config, index uint64) (*Store, error) {
	m, err := readManifest(cfg.FS, cfg.Dir, index)
	if err != nil {
		return nil, err
	}
	// The process may have ended between renaming the manifest and syncing it. The older one needs what is deleted now.
	if err := cfg.FS.SyncDir(cfg.Dir); err != nil {
		return nil, err
	}
	entries, err := cfg.FS.ReadDir(cfg.Dir)
	if err != nil {
		return nil, err
	}
	m.metadata = nil
	s := newStore(cfg, m)
	for _, e := range entries {
		if _, needed := m.data[e.Name()]; !needed && e.Name() != manifestName(index) {
			if err := cfg.FS.RemoveAll(s.files.path(e.Name())); err != nil {
				return nil, errors.Join(err, s.Close())
			}
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.scheduleReclaim()
	return s, nil
}

// readOnlyCacheBytes is the cache of a store that is opened read-only. It has its own, so that it reads from the disk.
const readOnlyCacheBytes = 4 << 20

// OpenReadOnly is like Open, but changes nothing. A Batch on the store works in memory, and cannot be committed.
func OpenReadOnly(fsys storefs.FS, dir string, index uint64) (*Store, error) {
	m, err := readManifest(fsys, dir, index)
	if err != nil {
		return nil, err
	}
	s := newStore(Config{FS: fsys, Dir: dir, Shared: NewShared(Options{CacheBytes: readOnlyCacheBytes})}, m)
	s.readOnly = true
	return s, nil
}

// Empty returns a store without a directory, for a Batch that is never committed.
func Empty() *Store { return newStore(Config{}, nil) }

// Err returns the error that is final for the store, or nil.
func (s *Store) Err() error {
	if s.ctx.Err() == nil {
		return nil
	}
	return context.Cause(s.ctx)
}

// writeError is a failure to write. Whatever its cause, it is not damage: rebuilding the replica on this disk would not help.
type writeError struct{ error }

// Unwrap returns the cause.
func (e *writeError) Unwrap() error { return e.error }

// classify wraps keyindex.ErrDamaged around an error that means that stored bytes are wrong or missing.
func classify(err error) error {
	if _, writing := errors.AsType[*writeError](err); writing || errors.Is(err, keyindex.ErrDamaged) {
		return err
	}
	if pebble.IsCorruptionError(err) || storefs.IsDamage(err) || errors.Is(err, fs.ErrNotExist) ||
		errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return fmt.Errorf("%w: %w", keyindex.ErrDamaged, err)
	}
	return err
}

// fail makes an error final unless another one is, and returns the final one. Pebble may call it with its locks held.
func (s *Store) fail(err error) error {
	s.failing.Do(func() {
		err = classify(err)
		if s.cancel(err); s.onFailed != nil && !errors.Is(err, ErrClosed) {
			s.onFailed(err)
		}
	})
	return s.Err()
}

// ReadError is a failure to read that may pass, such as a lack of file descriptors.
type ReadError struct{ error }

// Unwrap returns the cause.
func (e *ReadError) Unwrap() error { return e.error }

// readFailed returns the error of a read, which is final only if it is damage.
func (s *Store) readFailed(err error) error {
	if errors.Is(err, errBlobDamaged) || errors.Is(classify(err), keyindex.ErrDamaged) {
		return s.fail(err)
	}
	return &ReadError{err}
}

// acquire returns the database, which stays open until release.
func (s *Store) acquire() (*pebble.DB, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.acquireLocked()
}

func (s *Store) acquireLocked() (*pebble.DB, error) {
	if err := s.Err(); err != nil {
		return nil, err
	}
	if s.db == nil {
		if err := s.openDatabase(); err != nil {
			return nil, s.readFailed(err)
		}
	}
	s.uses, s.used = s.uses+1, true
	s.users.Add(1)
	return s.db, nil
}

func (s *Store) release() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.releaseLocked()
}

func (s *Store) releaseLocked() {
	s.uses--
	s.users.Done()
}

// openDatabase opens Pebble at the last checkpoint. The caller holds mu.
func (s *Store) openDatabase() (err error) {
	m := s.saved // Checkpoint changes it only while the database is open
	if m == nil {
		m = &manifest{}
	} else if m.metadata == nil {
		if m, err = readManifest(s.files.fs, s.files.dir, m.index); err != nil {
			return err
		}
	}
	mem, err := m.restoreMetadata()
	if err != nil {
		return err
	}
	s.fs = &fileSystem{MemFS: mem, s: s, opened: m.metadata}
	o := s.pebbleOptions(s.fs)
	o.Cache, o.FileCache = s.shared.acquireCaches()
	if s.db, err = pebble.Open(databaseDir, o); err != nil {
		s.shared.releaseCaches()
	}
	return err
}

// closeDatabase discards what was committed since the last checkpoint. The caller holds mu, and there are no users.
func (s *Store) closeDatabase() (err error) {
	if s.db == nil {
		return nil
	}
	for snapshot := range s.snapshots {
		err = errors.Join(err, snapshot.pebble.Close())
		s.releaseTable(snapshot.rows.t)
	}
	clear(s.snapshots)
	err = errors.Join(err, s.db.Close())
	s.db, s.fs, s.latest = nil, nil, nil
	s.resetTable()
	s.chargeMemTables(0)
	s.shared.releaseCaches()
	s.recent.clear()
	return err
}

// idleMemTableBytes is how much the memtables of a store that is only read may have grown. Pebble never shrinks them.
const idleMemTableBytes = 512 << 10

// CloseIfIdle releases the memory of a store that has a checkpoint of everything, and was not used for
// Options.IdleAfter. The next use opens its database again.
func (s *Store) CloseIfIdle() error {
	if time.Since(s.idleCheck) < s.shared.opts.IdleAfter {
		return nil
	}
	s.lockTable()
	defer s.unlockTable()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.recent.clear() // Otherwise, the first stores to fill the shared limit would keep it.
	busy := s.written || s.used && s.pressure.memTables <= idleMemTableBytes
	s.idleCheck, s.written, s.used = time.Now(), false, false
	if busy || s.dirty || s.reclaimer.finished.Load() || s.db == nil || s.uses > 0 || s.Err() != nil {
		return nil
	}
	if s.dropLatest(); len(s.snapshots) > 0 || s.db.Metrics().Compact.NumInProgress > 0 {
		return nil
	}
	if err := s.closeDatabase(); err != nil {
		return s.fail(err)
	}
	return nil
}

// Close waits for the reads in progress, and discards what was committed since the last checkpoint.
func (s *Store) Close() error {
	if wait.IsClosed(s.closing) {
		return nil
	}
	_ = s.fail(ErrClosed)
	close(s.closing)
	s.mu.Lock() // from now on nobody becomes a user
	s.reclaimer.stop()
	s.mu.Unlock()
	s.users.Wait()
	s.mu.Lock()
	defer s.mu.Unlock()
	defer s.files.close()
	return s.closeDatabase()
}
