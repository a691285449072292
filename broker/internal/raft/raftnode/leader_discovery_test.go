package raftnode

import (
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus/testutil"
	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/internal/testsize"
	"github.com/trunkline/trunkline/protocol"
)

// TestAReplicaThatStartsIsToldOfItsLeader and gets what it lacks, without one of Raft's own heartbeats.
func TestAReplicaThatStartsIsToldOfItsLeader(t *testing.T) {
	rounds := testsize.Pick(5, 2)
	c := newCluster(t)
	c.beats = neverTicks/2 - 1
	one := c.start(1)
	c.start(2)
	c.start(3)
	l, epoch := c.elect(one)
	led := func(n Leadership) bool { return n.Term == l.Term && n.Leader == one.id }
	for round := range rounds {
		c.kill(3)
		c.publish(one, epoch, protocol.ProducerID(9+round), 20, 100)
		three := c.start(3)
		three.await(t, "the leader", led)
		applied := one.machine.Applied()
		require.Eventually(t, func() bool { return three.machine.Applied() >= applied }, soon, time.Millisecond)
	}
	require.GreaterOrEqual(t, testutil.ToFloat64(one.node.metrics.greeted), float64(rounds))
	now, known := one.node.Leader(testShard)
	require.True(t, known)
	require.Equal(t, l.Term, now.Term, "nobody lost a term: %+v", now)
	require.True(t, now.Self)
}
