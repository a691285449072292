package fsm

import (
	"fmt"

	"github.com/trunkline/trunkline/broker/internal/storage/keystore"
	"github.com/trunkline/trunkline/internal/engine/history"
	"github.com/trunkline/trunkline/internal/engine/keyindex"
	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/internal/failpoint"
)

// beginHistory prepares b.keys for a row. A partition that is not compacted gets its store with the first one.
func (b *storeBatch) beginHistory() error {
	if b.keys != nil { // It must not be committed here, which may be in the middle of an operation on the key index.
		return nil
	}
	if err := b.m.createKeys(); err != nil {
		return err
	}
	failpoint.Hit("historyOnDisk")
	return b.beginKeys()
}

// Get implements history.Store.
func (b *storeBatch) Get(key []byte) ([]byte, error) {
	if err := b.beginHistory(); err != nil {
		return nil, err
	}
	return b.keys.Get(key)
}

// Set implements history.Store.
func (b *storeBatch) Set(key, value []byte) error {
	if err := b.beginHistory(); err != nil {
		return err
	}
	return b.keys.Set(key, value)
}

// DeleteSized implements history.Store.
func (b *storeBatch) DeleteSized(key []byte, size uint64) error {
	if err := b.beginHistory(); err != nil {
		return err
	}
	return b.keys.DeleteSized(key, size)
}

// endHistory follows each command. It reports a failure of the store, and bounds the memory of the batch.
func (a *applier) endHistory() error {
	if err := a.st.History.Err(); err != nil {
		if keys := a.m.keys.Load(); keys != nil {
			return keys.describe(err)
		}
		return err
	}
	if a.keys != nil && a.keys.Full() {
		return a.commitKeys()
	}
	return nil
}

// HistoryExceeds is state.State.HistoryExceeds.
func (m *Machine) HistoryExceeds(l state.HistoryLimits, now int64) bool {
	m.mu.RLock()
	defer m.mu.RUnlock()
	return m.st.HistoryExceeds(l, now)
}

// SearchHistory is history.View.Search on what has been applied. It does not delay applying.
func (m *Machine) SearchHistory(q *history.Query, visit history.Visitor) error {
	view, snapshot, err := m.viewHistory()
	switch {
	case err != nil:
	case snapshot == nil:
		return view.Search(nil, q, visit)
	default:
		defer snapshot.Release()
		err = snapshot.View(func(v *keyindex.View) error { return view.Search(v.Rows, q, visit) })
	}
	if err != nil {
		return fmt.Errorf("%w: %w", errIndexUnreadable, err)
	}
	return nil
}

// viewHistory returns the history, and a snapshot of the same moment if it has events on disk.
func (m *Machine) viewHistory() (history.View, *keystore.Snapshot, error) {
	m.mu.RLock()
	defer m.mu.RUnlock()
	view := m.st.History.View()
	if !view.HasBlocks {
		return view, nil, nil
	}
	keys := m.keys.Load()
	if keys == nil { // A received snapshot is being installed.
		return view, nil, ErrClosed
	}
	snapshot, err := keys.Snapshot()
	return view, snapshot, err
}
