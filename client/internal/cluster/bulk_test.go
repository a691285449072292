package cluster

import (
	"testing"
	"testing/synctest"
	"time"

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

func TestTrafficAddsUpOnlyOverConsecutiveBusySeconds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var traffic Traffic
		for _, second := range []struct{ bytes, total int }{{10, 10}, {20, 30}, {9, 39}, {10, 10}} {
			require.Equal(t, second.total, traffic.add(second.bytes, 10))
			time.Sleep(time.Second + time.Millisecond)
		}
		require.True(t, traffic.Busy())
		time.Sleep(bulkIdle)
		require.Equal(t, 1, traffic.add(1, 10))
		require.False(t, traffic.Busy())
	})
}
