package consumetest

import (
	"slices"

	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
)

// Gaps is [state.State.Gaps].
func (p *Partition) Gaps() protocol.Gaps {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.st.Gaps()
}

// Generation is [state.State.Generation].
func (p *Partition) Generation() uint32 {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.st.Generation()
}

// ForceTimeline begins a forced timeline under a new leadership.
func (p *Partition) ForceTimeline() {
	p.Lose()
	defer p.Lead()
	p.mu.Lock()
	defer p.mu.Unlock()
	c, _ := state.Parse(state.TimelineCommand(state.Timeline{Forced: true, Generation: p.st.Generation() + 1, TimeMs: p.time}))
	gap, err := p.st.ApplyTimeline(&p.keys, &c)
	if err != nil {
		panic(err) // the index is in memory
	}
	for b := range slices.Chunk(gap, batch.HeaderSize) {
		h, _ := batch.ParseHeader(b) // the state has just built it
		p.batches = append(p.batches, entry{h, b})
	}
	close(p.appended)
	p.appended = make(chan struct{})
}
