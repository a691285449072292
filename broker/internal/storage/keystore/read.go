package keystore

import (
	"bytes"
	"cmp"
	"errors"

	"github.com/cockroachdb/pebble/v2"

	"github.com/trunkline/trunkline/internal/engine/keyindex"
)

// reader implements keyindex.Reader on a Pebble database or snapshot.
type reader struct {
	s      *Store
	source pebble.Reader
}

// Get implements keyindex.Reader.
func (r reader) Get(key []byte) ([]byte, error) {
	value, closer, err := r.source.Get(key)
	if err == nil {
		value = bytes.Clone(value)
		err = closer.Close() // only this reports a failure to read a blob file
	}
	switch {
	case err == nil:
		return value, nil
	case errors.Is(err, pebble.ErrNotFound):
		return nil, nil
	}
	return nil, r.s.readFailed(err)
}

// Scan implements keyindex.Reader.
func (r reader) Scan(from, to []byte, visit func(key, value []byte) bool) error {
	if bytes.Compare(from, to) >= 0 {
		return nil
	}
	it, err := r.source.NewIter(&pebble.IterOptions{LowerBound: from, UpperBound: to})
	if err != nil {
		return r.s.readFailed(err)
	}
	for ok := it.First(); ok; ok = it.Next() {
		var value []byte
		if value, err = it.ValueAndErr(); err != nil || !visit(it.Key(), value) {
			break
		}
	}
	if err = cmp.Or(err, it.Close()); err != nil {
		return r.s.readFailed(err)
	}
	return nil
}

// Snapshot is the state of a store after one commit. It keeps deleted rows on the disk until it is released.
type Snapshot struct {
	s      *Store
	pebble *pebble.Snapshot
	rows   tableView
	view   keyindex.View
	refs   int // guarded by Store.mu
}

// refLatest returns the snapshot of the last commit. Readers share it, because opening and closing one takes Pebble's
// main lock. The caller holds mu, and has acquired the database.
func (s *Store) refLatest() (*Snapshot, error) {
	if s.latest == nil {
		snapshot := &Snapshot{s: s, pebble: s.db.NewSnapshot(), refs: 1}
		snapshot.rows = s.table.view(reader{s, snapshot.pebble})
		v, err := keyindex.NewView(snapshotReader{snapshot.rows, snapshot})
		if err != nil {
			s.releaseTable(snapshot.rows.t)
			return nil, errors.Join(s.readFailed(err), snapshot.pebble.Close())
		}
		snapshot.view, s.latest, s.snapshots[snapshot] = *v, snapshot, struct{}{}
	}
	s.latest.refs++
	return s.latest, nil
}

// unref is called with mu held, as is dropLatest.
func (s *Store) unref(snapshot *Snapshot) {
	snapshot.refs--
	if _, open := s.snapshots[snapshot]; open && snapshot.refs == 0 {
		delete(s.snapshots, snapshot)
		_ = snapshot.pebble.Close() // it cannot fail
		s.releaseTable(snapshot.rows.t)
	}
}

func (s *Store) dropLatest() {
	if s.latest != nil {
		s.unref(s.latest)
		s.latest = nil
	}
}

// acquireLatest acquires the database and the snapshot of the last commit. The caller holds mu.
func (s *Store) acquireLatest() (*Snapshot, error) {
	if _, err := s.acquireLocked(); err != nil {
		return nil, err
	}
	snapshot, err := s.refLatest()
	if err != nil {
		s.releaseLocked()
	}
	return snapshot, err
}

// View calls read with the state after the last commit. It does not delay commits, but Close waits for it.
func (s *Store) View(read func(*keyindex.View) error) error {
	s.mu.Lock()
	snapshot, err := s.acquireLatest()
	s.mu.Unlock()
	if err != nil {
		return err
	}
	defer func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.unref(snapshot)
		s.releaseLocked()
	}()
	return snapshot.read(read)
}

func (n *Snapshot) read(read func(*keyindex.View) error) error {
	v := n.view
	err := read(&v)
	if errors.Is(err, keyindex.ErrDamaged) {
		return n.s.fail(err)
	}
	if err == nil && !errors.Is(n.s.Err(), ErrClosed) {
		return n.s.Err() // Pebble may have found an inconsistency that it does not return
	}
	return err
}

// Snapshot returns the state after the last commit, for a reader that takes long. The caller must release it.
func (s *Store) Snapshot() (*Snapshot, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	snapshot, err := s.acquireLatest()
	if err == nil {
		s.releaseLocked()
	}
	return snapshot, err
}

// View calls read with the snapshot's state. It fails once the store is closed.
func (n *Snapshot) View(read func(*keyindex.View) error) error {
	if _, err := n.s.acquire(); err != nil {
		return err
	}
	defer n.s.release()
	return n.read(read)
}

// Release ends the use of the snapshot.
func (n *Snapshot) Release() {
	n.s.mu.Lock()
	defer n.s.mu.Unlock()
	n.s.unref(n)
}
