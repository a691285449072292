package fsm

import "github.com/trunkline/trunkline/internal/engine/offsetset"

// Handled returns the offsets that some subscription has acknowledged or ended.
func (m *Machine) Handled() offsetset.Set {
	m.mu.RLock()
	defer m.mu.RUnlock()
	return m.st.Handled()
}
