package kafka

import (
	"context"
	"os"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/bench/driver"
	"github.com/trunkline/trunkline/internal/localcluster"
)

// TestPerfTestOnBothSystems runs kafka-producer-perf-test with records of 1 KiB against Trunkline's Kafka listener and
// against Kafka, by turns and without TLS. It is a benchmark, and only logs the figures.
func TestPerfTestOnBothSystems(t *testing.T) {
	binary := os.Getenv("TRUNKBENCH_TRUNKLINED")
	if binary == "" {
		t.Skip("`make bench-producer-performance` runs this")
	}
	cluster, err := localcluster.Up(t.Context(), localcluster.Spec{
		Dir: t.TempDir(), Brokers: 3, Binary: binary, Kafka: true, Tied: true, AllProcessors: true,
	})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, cluster.Down(context.Background())) })
	ours := servers{addrs: cluster.KafkaAddresses()}
	for _, b := range cluster.Brokers() {
		ours.pids = append(ours.pids, b.PID)
	}
	all := []servers{ours, serversOf(open(t, "").(*system))}
	var tools []*perfTool
	for _, s := range all {
		clients, err := Connect(t.Context(), s.addrs, "default", nil)
		require.NoError(t, err)
		require.NoError(t, clients.CreateTopic(t.Context(), driver.Topic{Name: "perf", Partitions: agreePartitions, Replicas: 3}))
		require.NoError(t, clients.Close(t.Context()))
		tool := startPerfTest(t, s, "perf", 1024)
		tool.measure(t, s, 30*time.Second)
		tools = append(tools, tool)
	}
	for round := range 3 {
		a, b := tools[0].measure(t, all[0], agreeMeasured), tools[1].measure(t, all[1], agreeMeasured)
		t.Logf("round %d: Trunkline %s; Kafka %s; ratio %.2f", round+1, a, b, a.rate()/b.rate())
	}
}
