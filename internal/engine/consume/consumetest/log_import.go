package consumetest

import (
	"context"

	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// ImportLog refuses every import. The tests of imports use real partitions.
func (p *Partition) ImportLog(context.Context, *wire.ImportLog) (state.Result, error) {
	return state.Result{}, protocol.Errorf(protocol.CodeUnsupported, "this partition cannot import a log")
}

// Held reports false, because the partition imports nothing.
func (p *Partition) Held() bool { return false }
