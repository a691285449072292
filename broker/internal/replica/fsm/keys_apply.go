package fsm

import (
	"github.com/trunkline/trunkline/broker/internal/storage/keystore"
	"github.com/trunkline/trunkline/internal/engine/keyindex"
	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/protocol/batch"
)

// createKeys gives the replica a store, unless it has one.
func (m *Machine) createKeys() error {
	if m.keys.Load() != nil {
		return nil
	}
	keys, err := m.newKeys(m.generation, keystore.Create)
	m.keys.Store(keys)
	return err
}

// storeBatch collects what one Update changes in the store. It is also the store of the history.
type storeBatch struct {
	m    *Machine
	keys *keystore.Batch // nil until an operation needs the store
}

// beginKeys prepares b.keys for an operation. A large Update is committed in parts, between its operations.
func (b *storeBatch) beginKeys() error {
	if b.keys == nil {
		b.keys = b.m.keys.Load().NewBatch()
	}
	if b.keys.Full() {
		return b.commitKeys()
	}
	return nil
}

func (b *storeBatch) commitKeys() error {
	if b.keys == nil {
		return nil
	}
	return b.m.keys.Load().describe(b.keys.Commit())
}

func (b *storeBatch) discardKeys() {
	if b.keys != nil {
		b.keys.Discard()
	}
}

// appendKeys decides about a batch for a compacted partition; see state.State.AppendKeys.
func (a *applier) appendKeys(b []byte, h *batch.Header, leaderMs int64) (state.Result, bool, error) {
	if err := a.beginKeys(); err != nil {
		return state.Result{}, false, err
	}
	r, ok, tombstones, err := a.st.AppendKeys(a.keys, b, h, leaderMs)
	if err != nil {
		return r, false, a.m.keys.Load().describe(err)
	}
	return r, ok, a.appendStamped(tombstones, leaderMs)
}

// changeKeys applies an operation on the key index, and appends the tombstones of the keys that it deletes.
func (a *applier) changeKeys(o state.Op, leaderMs int64) (state.Result, error) {
	if !a.st.Keys.Compacted {
		// Only an operation that makes the partition compacted gets a store on disk. It is idempotent.
		r, _, err := a.st.ApplyKeys(&keyindex.Memory{}, o, leaderMs)
		if err != nil || !a.st.Keys.Compacted {
			return r, err
		}
		if err := a.m.createKeys(); err != nil {
			return r, err
		}
		a.m.keySummary.Store(new(a.st.Keys))
	}
	if err := a.beginKeys(); err != nil {
		return state.Result{}, err
	}
	r, tombstones, err := a.st.ApplyKeys(a.keys, o, leaderMs)
	if err != nil {
		return r, a.m.keys.Load().describe(err)
	}
	if a.m.isBucket() && !a.st.Keys.IsBucket() { // readers must filter the log before it has an uncommitted record
		a.m.keySummary.Store(&keyindex.Summary{Compacted: true, Config: a.st.Keys.Config})
	}
	return r, a.appendStamped(tombstones, leaderMs)
}
