package fsm

import "github.com/trunkline/trunkline/internal/engine/state"

// Importing is state.State.Importing.
func (m *Machine) Importing() bool {
	m.mu.RLock()
	defer m.mu.RUnlock()
	return m.st.Importing()
}

// importLog applies a step of an import, and appends its batches.
func (a *applier) importLog(o state.Op, leaderMs int64) (state.Result, error) {
	if a.st.Keys.Compacted {
		if err := a.beginKeys(); err != nil {
			return state.Result{}, err
		}
	}
	r, batches, err := a.st.ApplyImport(a.keys, o, leaderMs)
	if err != nil {
		return r, a.m.keys.Load().describe(err)
	}
	if a.st.UsesTransactions() {
		a.m.beginTransactions()
	}
	return r, a.appendStamped(batches, leaderMs)
}
