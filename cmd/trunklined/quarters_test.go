package main

import (
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker"
	"github.com/trunkline/trunkline/client"
)

// TestQuartersOfABroker count what a client did, also after a restart.
func TestQuartersOfABroker(t *testing.T) {
	cfg := broker.Config{
		DataDir: t.TempDir(), Listen: "127.0.0.1:0", RaftListen: "127.0.0.1:0", AdminListen: "127.0.0.1:0",
		Members: []broker.Member{{ID: 1, Listen: "127.0.0.1:0", Raft: "127.0.0.1:0", Admin: "127.0.0.1:0"}},
		Limits:  broker.LimitsConfig{DiskReserve: 1}, Log: broker.LogConfig{Level: "error"},
	}
	const records = 10
	for life := range uint64(2) {
		b, err := broker.Open(t.Context(), cfg)
		require.NoError(t, err)
		dial, err := client.LoadContext(filepath.Join(cfg.DataDir, "context.json"))
		require.NoError(t, err)
		options, err := dial.Options()
		require.NoError(t, err)
		c, err := client.Connect(t.Context(), dial.Brokers, options...)
		require.NoError(t, err)
		_, err = c.Admin().EnsureTopic(t.Context(), "calls", client.TopicSpec{})
		require.NoError(t, err)
		r, err := c.Reader(t.Context(), "calls", client.StartAt(client.Latest()))
		require.NoError(t, err)
		for range records {
			_, err := c.Publish(t.Context(), "calls", client.Record{Value: []byte("x")})
			require.NoError(t, err)
			_, err = r.Receive(t.Context())
			require.NoError(t, err)
		}
		require.Eventually(t, func() bool { // a batch is counted after its ack is on its way
			status, err := c.Admin().ClusterStatus(t.Context())
			return err == nil && status[0].Err == nil && status[0].Traffic.Published >= records
		}, 20*time.Second, 10*time.Millisecond)
		quarters, err := c.Admin().Quarters(t.Context())
		require.NoError(t, err)
		published, delivered := uint64(0), uint64(0)
		for _, q := range quarters { // a new one may have begun
			published += q.Published
			delivered += q.Delivered
			if life == 0 {
				require.Zero(t, q.Takeovers, "the first leader of a partition takes it from nobody")
			}
		}
		require.Equal(t, records*(life+1), published)
		require.GreaterOrEqual(t, delivered, published)
		require.True(t, quarters[0].Suspect || quarters[0].Start.Add(5*time.Second).After(time.Now()))
		status, err := c.Admin().ClusterStatus(t.Context())
		require.NoError(t, err)
		traffic, batches := status[0].Traffic, uint64(0)
		for _, l := range traffic.Latency {
			batches += l.Batches
		}
		require.Equal(t, []uint64{records, records}, []uint64{traffic.Published, batches}, "since this start")
		require.NotZero(t, traffic.Delivered)
		require.NoError(t, c.Close(t.Context()))
		require.NoError(t, b.Close())
	}
}
