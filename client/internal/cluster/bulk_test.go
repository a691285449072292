package cluster

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client/internal/conn"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

func TestOverloadNoticesOfABulkConnectionReachTheClient(t *testing.T) {
	var got *wire.Overload
	c, sent := new(Cluster), new(wire.Overload)
	c.cfg.Hooks.Overloaded = func(_ protocol.BrokerID, _ <-chan struct{}, m *wire.Overload) { got = m }
	bulkEvents{b: &Bulk{c: c}}.Overload(new(conn.Conn), sent)
	require.Same(t, sent, got)
}
