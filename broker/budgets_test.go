package broker

import (
	"fmt"
	"os"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/cluster/meta"
	"github.com/trunkline/trunkline/internal/engine/queue"
)

func TestBudgetsAddUpToLessThanTheMemory(t *testing.T) {
	cfg := Config{}.WithDefaults()
	manual, err := os.ReadFile("../docs/limits.md")
	require.NoError(t, err)
	for _, memory := range []int64{384 << 20, 1536 << 20, 48 << 30} {
		b := newBudgets(&cfg, memory)
		require.LessOrEqual(t, b.parts, int64(maxMemoryParts))
		sum := b.tailCache + b.keyCache + b.filterCache + b.raftQueue + b.receiveBuffers + b.maxConsoleClients*consoleClientBytes
		for _, u := range b.usage() {
			require.Contains(t, string(manual), u.Name)
			if u.Unit == "bytes" && u.Name != "objects" {
				sum += u.Limit
			} else if u.Name == "connection_memory" {
				sum += u.Limit * connectionBytes
			}
		}
		require.Less(t, int64(sum), memory/16*15)
		require.Less(t, int64(sum+b.Objects.Limit()), memory/3*4, "the container holds even these")
		if memory > 1<<30 {
			require.Equal(t, cfg.Limits.MaxConnections, b.quic.Limit())
		}
	}
}

func TestReplicasAreLimitedByMemoryAsTheManualSays(t *testing.T) {
	cfg := Config{}.WithDefaults()
	manual, err := os.ReadFile("../docs/limits.md")
	require.NoError(t, err)
	var b *budgets
	var limit meta.ReplicaLimit
	for container, memory := range map[string]int64{"512 MiB": 384 << 20, "2 GiB": 1536 << 20} {
		b = newBudgets(&cfg, memory)
		b.files = descriptors{flexible: 1 << 20}
		total := b.capacity().Total.Replicas
		limit = b.awakeLimit(0)
		require.Equal(t, "its memory", limit.Cause)
		require.Contains(t, string(manual), fmt.Sprintf("| %s | %d,%03d | %d | %d |", container, total/1000, total%1000, b.awakeLimit(total).Replicas, limit.Replicas))
	}
	require.Contains(t, string(manual), fmt.Sprintf("objects = %d KiB * awake replicas + %d KiB * sleeping replicas\n        + %d KiB * work queues",
		replicaBytes>>10, sleeperBytes>>10, queue.QueueBytes>>10))

	for _, replicas := range []int{limit.Replicas, 3, 0} {
		b.setClusterSize(replicas/2, replicas, 3)
		require.Equal(t, replicas/2*replicaBytes+replicas*sleeperBytes, b.Objects.Usage().Used)
	}
}
