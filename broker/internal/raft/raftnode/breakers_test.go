package raftnode

import (
	"io"
	"testing"
	"time"

	"github.com/lni/dragonboat/v4/statemachine"
	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/raft/raftnet"
	"github.com/trunkline/trunkline/broker/internal/replica/fsm"
	"github.com/trunkline/trunkline/broker/internal/storage/storefs"
)

// unsendable is a machine whose snapshots fail on their way.
type unsendable struct {
	*fsm.Machine
	failed chan struct{}
}

func (u unsendable) SaveSnapshot(any, io.Writer, <-chan struct{}) error {
	u.failed <- struct{}{}
	return statemachine.ErrSnapshotAborted
}

// TestAFailedSnapshotStopsNoMessages: a partition of two replicas commits on while a snapshot of another one to the same broker fails.
func TestAFailedSnapshotStopsNoMessages(t *testing.T) {
	const other = testShard + 1
	c := newClusterOf(t, t.TempDir(), 2, 2)
	one, two := c.start(1), c.start(2)
	_, epoch := c.elect(one)

	machine := func(b *testBroker) *fsm.Machine {
		return fsm.New(fsm.Config{FS: storefs.OS, Dir: c.data(b.id, other), Partition: testTP})
	}
	u := unsendable{machine(one), make(chan struct{}, 100)}
	alone := []Replica{{Broker: 1, ReplicaID: 1}}
	require.NoError(t, one.node.StartPartition(Start{Shard: other, Replica: 1, Replicas: alone}, u))
	c.touch(one, other)
	require.NoError(t, one.node.ForgetBeginning(c.context(), other))
	m, err := one.node.Membership(c.context(), other)
	require.NoError(t, err)
	r := Replica{Broker: 2, ReplicaID: joined(2, 1)}
	require.NoError(t, one.node.AddLearner(c.context(), other, r, m.ConfigChangeID))
	require.NoError(t, two.node.StartPartition(Start{Shard: other, Replica: r.ReplicaID, Join: true}, machine(two)))
	select {
	case <-u.failed:
	case <-time.After(soon):
		require.Fail(t, "no snapshot is sent")
	}

	breaker := one.node.breakers.of.GetCircuitBreaker(raftnet.Target(2))
	require.Eventually(t, func() bool { return breaker.Failures() > 0 }, soon, time.Millisecond)
	require.True(t, breaker.Ready(), "messages to the broker are dropped")
	c.publish(one, epoch, 1, 1, 100)
}
