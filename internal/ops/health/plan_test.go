package health_test

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/internal/ops/health/healthtest"
	"github.com/trunkline/trunkline/protocol"
)

func TestConsequences(t *testing.T) {
	c := healthtest.Healthy()
	says := func(id protocol.BrokerID, to protocol.BrokerState) string {
		return strings.Join(c.Consequences(id, to), "\n")
	}
	require.Contains(t, says(1, protocol.BrokerDrained), "take over 2 partitions that broker 1 leads")
	require.NotContains(t, says(1, protocol.BrokerDrained), "Warning")
	require.Contains(t, says(3, protocol.BrokerLeaving), "Topic calls needs 3 replicas, and only 2 active brokers would be left")
	healthtest.Join(c, 4)
	require.Contains(t, says(3, protocol.BrokerLeaving), "moves 4 replicas from broker 3")
	healthtest.Kill(c, 2, 0)
	require.Contains(t, says(1, protocol.BrokerDrained), "Warning: 5 partitions will pause")
	require.Equal(t, protocol.BrokerActive, c.Brokers[0].State, "nothing was changed")
	require.Empty(t, c.Consequences(9, protocol.BrokerDrained))
}
