package fsm

import (
	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/protocol"
)

// KnowsProducer reports whether the partition has the sequence of a producer.
func (m *Machine) KnowsProducer(id protocol.ProducerID) bool {
	m.mu.RLock()
	defer m.mu.RUnlock()
	return m.st.KnowsSequence(id)
}

// MayHaveEvicted is state.State.MayHaveEvicted.
func (m *Machine) MayHaveEvicted(millis uint64) bool {
	m.mu.RLock()
	defer m.mu.RUnlock()
	return m.st.MayHaveEvicted(millis)
}

// ActiveProducers is state.State.ActiveProducers.
func (m *Machine) ActiveProducers() []state.ActiveProducer {
	m.mu.RLock()
	defer m.mu.RUnlock()
	return m.st.ActiveProducers()
}
