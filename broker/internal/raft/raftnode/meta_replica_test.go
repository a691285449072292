package raftnode

import (
	"testing"

	"github.com/lni/dragonboat/v4/raftio"
	pb "github.com/lni/dragonboat/v4/raftpb"
	sm "github.com/lni/dragonboat/v4/statemachine"
	"github.com/stretchr/testify/require"
)

func newRegister(uint64, uint64) sm.IStateMachine { return &register{} }

func TestAnInterruptedReplacementOfTheMetadataContinues(t *testing.T) {
	c := newClusterOf(t, t.TempDir(), 1, 1)
	n := c.open(1).node
	require.NoError(t, n.StartMeta(Start{Replicas: c.replicas}, newRegister))
	require.NoError(t, n.logs.SaveBootstrapInfo(MetaShard, 9, pb.NewBootstrapInfo(true, pb.RegularStateMachine, nil)))
	c.kill(1)
	n = c.open(1).node
	require.NoError(t, n.StartMeta(Start{Replicas: c.replicas}, newRegister))
	require.True(t, n.isLearner(MetaShard), "a founder must not found the shard again")
	stored, err := n.logs.ListNodeInfo()
	require.NoError(t, err)
	require.Equal(t, []raftio.NodeInfo{{ShardID: MetaShard, ReplicaID: 9}}, stored)
}

func TestASuccessorThatHasRunHereProvesAnOldCopy(t *testing.T) {
	c := newClusterOf(t, t.TempDir(), 1, 1)
	n := c.open(1).node
	require.NoError(t, n.StartMeta(Start{Replicas: c.replicas}, newRegister))
	for _, acknowledged := range []uint64{0, 5} {
		n.admit(&pb.MessageBatch{Requests: []pb.Message{{Type: pb.Heartbeat, ShardID: MetaShard, From: 2, To: 9, Commit: acknowledged}}})
		require.Equal(t, acknowledged > 0, n.Fenced(MetaShard))
	}
}
