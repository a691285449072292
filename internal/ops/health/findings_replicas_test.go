package health_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/ops/health"
	"github.com/trunkline/trunkline/internal/ops/health/healthtest"
	"github.com/trunkline/trunkline/protocol"
)

func findingOf(t *testing.T, c *health.Snapshot, code string) health.Finding {
	t.Helper()
	for _, f := range c.Diagnose() {
		if f.Code == code {
			return f
		}
	}
	require.FailNow(t, "no finding "+code)
	return health.Finding{}
}

func TestDamageInAnOnlyCopyIsCritical(t *testing.T) {
	c := healthtest.Healthy()
	c.Brokers[1].Damaged, c.Brokers[1].DamagedTotal = []string{"partition 1/3: crc"}, 1
	f := findingOf(t, c, "damaged")
	require.Equal(t, health.Warning, f.Severity)
	require.Contains(t, f.Text, "calls/3: crc")

	c.Topics[0].Partitions[3].Replicas = []protocol.BrokerID{2}
	f = findingOf(t, c, "damaged")
	require.Equal(t, health.Critical, f.Severity)
	require.Contains(t, f.Text, "the only copy of calls/3")
	require.Contains(t, f.ToDo, "trunklined salvage")
}

func TestAdviceForAnOfflineReplica(t *testing.T) {
	c := healthtest.Healthy()
	b := &c.Brokers[0]
	b.Recovering, b.RecoveringTotal, b.OfflineTotal = []client.RecoveringReplica{{Topic: 1, Offline: true}}, 1, 1
	advice := func() string { return findingOf(t, c, "replica_offline").ToDo }
	require.Contains(t, advice(), "trunkline cluster keep")
	require.NotContains(t, advice(), "Start")
	healthtest.Kill(c, 3, time.Minute)
	require.Contains(t, advice(), "Start the brokers")
	require.NotContains(t, advice(), "keep")
	c.Topics[0].Partitions[0].Replicas = []protocol.BrokerID{1}
	require.Contains(t, advice(), "salvage it")
}

func TestADiscardedCopyIsNoSignOfABadDisk(t *testing.T) {
	c := healthtest.Healthy()
	b := &c.Brokers[0]
	b.Recovering, b.RecoveringTotal = []client.RecoveringReplica{{Topic: 1, Reason: "an operator has discarded this copy"}}, 1
	require.NotContains(t, findingOf(t, c, "replica_recovering").ToDo, "disk")
	b.Recovering[0].Reason = "bad checkpoint"
	require.Contains(t, findingOf(t, c, "replica_recovering").ToDo, "check this broker's disk")
}

func TestReplicasThatDifferStopARoll(t *testing.T) {
	c := healthtest.Healthy()
	require.Empty(t, c.StopBlocker(1, true))
	c.Brokers[2].DivergedTotal = 1
	require.Contains(t, c.StopBlocker(1, true), "replicas that differ")
}
