package consumetest

import "github.com/trunkline/trunkline/internal/engine/offsetset"

// Handled implements queue.ExportPartition.
func (p *Partition) Handled() offsetset.Set {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.st.Handled()
}
