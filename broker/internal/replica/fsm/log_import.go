package fsm

import (
	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/protocol/wire"
)

// Importing is state.State.Importing.
func (m *Machine) Importing() bool {
	m.mu.RLock()
	defer m.mu.RUnlock()
	return m.st.Importing()
}

// ImportPhase is state.State.ImportPhase. It never waits, and is stored before the records of its import can be read.
func (m *Machine) ImportPhase() wire.ImportPhase { return wire.ImportPhase(m.importPhase.Load()) }

// Held is state.State.Held. It never waits.
func (m *Machine) Held() bool { return m.ImportPhase().Held() }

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
	a.m.importPhase.Store(uint32(a.st.ImportPhase()))
	a.m.gaps.Store(new(a.st.Gaps()))
	if a.st.UsesTransactions() {
		a.m.beginTransactions()
	}
	return r, a.appendStamped(batches, leaderMs)
}
