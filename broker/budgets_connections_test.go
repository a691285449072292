package broker

import (
	"math"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client"
)

func TestReplicasTakeDescriptorsFromClients(t *testing.T) {
	cfg := Config{}.WithDefaults()
	for _, limit := range []int{512, 1024, 20_000} {
		b, d := &budgets{}, divideDescriptors(limit)
		b.addConnections(&cfg, d, math.MaxInt32, math.MaxInt32)
		for _, replicas := range []int{0, d.plannedReplicas(), d.maxReplicas()} {
			b.setClusterSize(replicas, 0, 3)
			used := b.mqttTCP.Limit() + replicas + 3*b.http.Clients.Limit() + d.sealedSegments + d.keyFiles
			require.Less(t, used, limit-100)
			require.Greater(t, used, limit/2)
			require.Equal(t, cfg.Limits.MaxConnections, b.quic.Limit())
		}
	}
}

func TestStandbyConnectionsAndAFullBrokerKeepNobodyOut(t *testing.T) {
	simulate(t, func(t *testing.T) {
		p := newClusterWith(t, 2, func(cfg Config) Config { cfg.Limits.MaxConnections = 2; return cfg })
		defer p.closeAll()
		p.topic("calls", 1, 1)
		for range 4 {
			c := p.connectWithToken(t.Context(), "")
			defer c.Close(t.Context())
			_, err := c.Publish(t.Context(), "calls", client.Record{})
			require.NoError(t, err)
			time.Sleep(2 * time.Second) // It opens its standby connection.
		}
		token, err := p.any().dir.OperatorToken()
		require.NoError(t, err)
		operator := p.connectWithToken(t.Context(), string(token))
		defer operator.Close(t.Context())
		brokers, err := operator.Admin().ClusterStatus(t.Context())
		require.NoError(t, err)
		for _, b := range brokers {
			u := b.Budgets[slices.IndexFunc(b.Budgets, func(u client.BudgetUsage) bool { return u.Name == "connections" })]
			require.Equal(t, []any{uint64(2), "$anybody", uint64(2)}, []any{u.Limit, u.Largest, u.LargestUsed})
		}
	})
}
