package fsm

import (
	"github.com/trunkline/trunkline/broker/internal/storage/seglog"
	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/protocol"
)

// TimeBlocks is seglog.Log.TimeBlocks.
func (m *Machine) TimeBlocks(from protocol.Offset) (blocks []seglog.TimeBlock, err error) {
	err = m.withLog(func(l *seglog.Log) (err error) {
		blocks, err = l.TimeBlocks(from)
		return err
	})
	return blocks, err
}

// dropSegments deletes the segments below the start of the log. A search by time still needs the maxima of those whose
// records are in the key index.
func dropSegments(l *seglog.Log, st *state.State) error {
	if st.Keys.Compacted {
		return l.DropCompacted(st.Start)
	}
	return l.DropBelow(st.Start)
}

// LastAppend returns the append time of the newest batch in Unix milliseconds, or 0 if there has been none.
func (m *Machine) LastAppend() int64 {
	m.mu.RLock()
	defer m.mu.RUnlock()
	return m.st.LastAppend
}
