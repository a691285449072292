package salvage

import (
	"path/filepath"

	"github.com/trunkline/trunkline/broker/internal/replica/fsm"
	"github.com/trunkline/trunkline/broker/internal/storage/keystore"
	"github.com/trunkline/trunkline/broker/internal/storage/storefs"
	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/protocol/batch"
)

// replayNewest returns the newest state of the partition, or nil if it is lost. Deletions and
// the outcomes of transactions follow their records, so this takes a replay of its own.
func (r *Replica) replayNewest() *state.State {
	st, _, err := fsm.ReadCheckpoint(storefs.OS, filepath.Join(r.Dir, "data")) // a copy, because a replay changes it
	if err != nil {
		if r.log == nil || !r.log.Has(1) {
			return nil
		}
		st = fsm.EmptyState()
	}
	st.KeepAborted()
	quiet := *r
	quiet.warn = func(error) {} // the main replay reports the same
	var keys *keystore.Store
	if st.HasStore() {
		if keys = quiet.openKeys(); keys != nil {
			defer keys.Close() //nolint:errcheck // it is read-only
		}
	}
	if r.log != nil && (keys != nil || !st.DecidesByStore()) {
		quiet.replay(st, keys, &Result{})(func(batch.Header, []byte) bool { return true })
	}
	return st
}

// outcomes returns the newest state with its open transactions aborted, or nil if no state tells of any transaction.
func (r *Replica) outcomes() *state.State {
	st := r.newest()
	if st == nil || st.Keys.IsBucket() || !st.UsesTransactions() {
		return nil
	}
	for _, t := range st.OpenTransactions() {
		if t.HasRecords {
			r.lose("the transaction of producer %s from offset %d on has no known outcome, so its records are left out",
				t.Producer, t.First)
		} else {
			r.lose("the transaction of producer %s has no known outcome, so its acknowledgements are left out", t.Producer)
		}
	}
	st.AbortOpen()
	return st
}

// withoutAborted replaces the aborted batches by empty ones. It does the same with those that retention has removed,
// because the state has forgotten their outcome.
func (r *Replica) withoutAborted(all batches, outcomes *state.State) batches {
	if outcomes == nil {
		return all
	}
	return func(yield func(batch.Header, []byte) bool) {
		warned := false
		for h, b := range all {
			if h.BaseOffset >= outcomes.Next && !warned {
				warned = true
				r.lose("the records from offset %d on may include some of transactions that did not commit", h.BaseOffset)
			}
			if !h.Empty() && (h.Next() <= outcomes.First() || outcomes.Aborted(h.Next()-1)) {
				b = batch.AppendEmpty(nil, &h)
				h, _ = batch.ParseHeader(b) // it was just built
			}
			if !yield(h, b) {
				return
			}
		}
	}
}

// loseIntents reports the open transactions of a bucket, whose writes have not entered its log.
func (r *Replica) loseIntents(st *state.State) {
	if n := len(st.OpenTransactions()); n > 0 && st.Keys.IsBucket() {
		r.lose("%d transactions have no known outcome, so their writes are left out", n)
	}
}
