package raftnode

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// The mover polls the membership while it waits for a learner. In the worst case, a read is pending at each of Raft's
// heartbeats, so the learner gets none. The test produces that case with a heartbeat interval that outlasts it.
func TestLearnerOfAnIdleShardCatchesUpWhileTheMembershipIsPolled(t *testing.T) {
	c := newClusterOf(t, t.TempDir(), 3, 2)
	c.beats = neverTicks/2 - 1
	leader := c.start(1)
	c.start(2)
	_, epoch := c.elect(leader)
	c.publish(leader, epoch, 1, 10, 100)
	r := Replica{Broker: 3, ReplicaID: joined(3, 1)}
	learner := c.run(c.open(3), r.ReplicaID)
	c.addLearner(r)
	require.Eventually(t, func() bool {
		_, err := leader.node.Membership(c.context(), testShard)
		return err == nil && learner.machine.Applied() == leader.machine.Applied()
	}, soon, 10*time.Millisecond)
	c.same(leader, learner)
}
