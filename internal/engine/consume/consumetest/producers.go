package consumetest

import (
	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/protocol"
)

// KnowsProducer reports whether the partition has the sequence of a producer.
func (p *Partition) KnowsProducer(id protocol.ProducerID) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.st.KnowsSequence(id)
}

// MayHaveEvicted is state.State.MayHaveEvicted.
func (p *Partition) MayHaveEvicted(millis uint64) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.st.MayHaveEvicted(millis)
}

// ActiveProducers is state.State.ActiveProducers.
func (p *Partition) ActiveProducers() []state.ActiveProducer {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.st.ActiveProducers()
}
