package fsm

import (
	"github.com/trunkline/trunkline/broker/internal/storage/seglog"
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
