package fsm

import (
	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/protocol"
)

// Sealed reports whether the replica has applied a [state.Seal] that is still in force. It never waits.
func (m *Machine) Sealed() bool { return m.sealed.Load() }

// Generation is state.State.Generation.
func (m *Machine) Generation() uint32 {
	m.mu.RLock()
	defer m.mu.RUnlock()
	return m.st.Generation()
}

// Reservation is state.State.Reservation.
func (m *Machine) Reservation() state.Reservation {
	m.mu.RLock()
	defer m.mu.RUnlock()
	return m.st.Reservation()
}

// Gaps is state.State.Gaps. It covers whatever Bounds has returned before, and never waits.
func (m *Machine) Gaps() protocol.Gaps {
	if gaps := m.gaps.Load(); gaps != nil {
		return *gaps
	}
	return nil
}

// timeline applies a seal or a timeline command, and appends the batches of the gap.
func (a *applier) timeline(c *state.Command) error {
	if a.st.Keys.Compacted {
		if err := a.beginKeys(); err != nil {
			return err
		}
	}
	batches, err := a.st.ApplyTimeline(a.keys, c)
	if err != nil {
		return a.m.keys.Load().describe(err)
	}
	a.m.gaps.Store(new(a.st.Gaps()))
	return a.appendStamped(batches, c.TimeMs)
}
