package fsm

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"

	"github.com/trunkline/trunkline/broker/internal/storage/keystore"
	"github.com/trunkline/trunkline/broker/internal/storage/seglog"
	"github.com/trunkline/trunkline/internal/engine/keyindex"
	"github.com/trunkline/trunkline/internal/wait"
)

// keyStore is the store of one generation, which has its key index and its history.
type keyStore struct {
	*keystore.Store
	dir string
}

// describe turns damage into the error for which a replica is rebuilt.
func (k *keyStore) describe(err error) error {
	if errors.Is(err, keyindex.ErrDamaged) {
		return &seglog.CorruptionError{File: k.dir, Reason: err.Error()}
	}
	return err
}

// close accepts nil.
func (k *keyStore) close() error {
	if k == nil {
		return nil
	}
	return k.Close()
}

func (m *Machine) keysDir(generation uint64) string {
	return filepath.Join(m.cfg.Dir, fmt.Sprintf("%s%08d", keysPrefix, generation))
}

// newKeys returns the key index of a generation, which open provides.
func (m *Machine) newKeys(generation uint64, open func(keystore.Config) (*keystore.Store, error)) (*keyStore, error) {
	k := &keyStore{dir: m.keysDir(generation)}
	store, err := open(keystore.Config{FS: m.cfg.FS, Dir: k.dir, Shared: m.cfg.Keys, Log: m.cfg.Log, OnFailed: func(err error) {
		go m.reportIndexFailure(k, k.describe(err))
	}})
	if err != nil {
		return nil, k.describe(err)
	}
	k.Store = store
	return k, nil
}

func (m *Machine) reportIndexFailure(k *keyStore, err error) {
	m.cfg.Log.Error("key index failed", "error", err)
	if m.cfg.OnIndexFailed != nil && m.keys.Load() == k && !wait.IsClosed(m.done) {
		m.cfg.OnIndexFailed(err)
	}
}

func (m *Machine) openKeys(generation, applied uint64) (*keyStore, error) {
	return m.newKeys(generation, func(cfg keystore.Config) (*keystore.Store, error) { return keystore.Open(cfg, applied) })
}

// inspectKeys checks that the key index of a checkpoint, if it has one, is there and has the same summary. Unless
// progress is nil, it then verifies the index; see keystore.Store.Verify. It changes nothing.
func (m *Machine) inspectKeys(in *inspection, progress func(bytes int) error) (err error) {
	if !in.st.HasStore() {
		return nil
	}
	k := keyStore{dir: m.keysDir(in.generation)}
	if k.Store, err = keystore.OpenReadOnly(m.cfg.FS, k.dir, in.st.Applied); err != nil {
		return k.describe(err)
	}
	err = k.View(func(v *keyindex.View) error {
		if v.Summary != in.st.Keys {
			return fmt.Errorf("%w: its summary differs from that of the checkpoint", keyindex.ErrDamaged)
		}
		return nil
	})
	if err == nil && progress != nil {
		err = k.Verify(progress)
	}
	return cmp.Or(k.describe(err), k.Close())
}

var errBudgetSpent = errors.New("the budget is spent")

// verifyKeys reads the key index of a checkpoint within a budget of bytes, which it reduces.
func (m *Machine) verifyKeys(in *inspection, budget *int64) error {
	err := m.inspectKeys(in, func(bytes int) error {
		if *budget < int64(bytes) {
			return errBudgetSpent
		}
		*budget -= int64(bytes)
		return nil
	})
	if errors.Is(err, errBudgetSpent) {
		return nil
	}
	return err
}

// scrubPiece is how much of the key index is read between two calls of a scrub's pace.
const scrubPiece = 256 << 10

func (m *Machine) scrubKeys(ctx context.Context, pace func(bytes int) error) error {
	keys, unpaced := m.keys.Load(), 0
	if keys == nil || ctx.Err() != nil {
		return nil
	}
	err := keys.Scrub(func(bytes int) error {
		unpaced += bytes
		if unpaced < scrubPiece {
			return nil
		}
		bytes, unpaced = unpaced, 0
		return cmp.Or(ctx.Err(), pace(bytes))
	})
	switch {
	case errors.Is(err, keystore.ErrClosed):
		return ErrClosed
	case err != nil:
		return fmt.Errorf("fsm: scrubbing partition %s: %w", m.cfg.Partition, keys.describe(err))
	}
	return pace(unpaced)
}

// SyncDue reports whether the key index needs Sync now, to free the space of deleted keys or to bound the replay after
// a crash. It never waits.
func (m *Machine) SyncDue() bool {
	keys := m.keys.Load()
	return keys != nil && keys.CheckpointDue()
}
