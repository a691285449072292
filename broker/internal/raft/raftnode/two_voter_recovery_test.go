package raftnode

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestProposalsPauseWhileTheThirdVoterIsRemoved(t *testing.T) {
	t.Parallel()
	c := newStallingCluster(t, 3, 3)
	leader, other := c.start(1), c.start(2)
	c.start(3)
	_, epoch := c.elect(leader)
	c.publish(leader, epoch, 1, 2, 100)
	ctx, decidedOn := c.context(), c.membership(leader).ConfigChangeID
	s, removed := c.stallNextSave(), make(chan error, 1)
	go func() { removed <- leader.node.RemoveReplica(ctx, testShard, 3, decidedOn) }()
	s.await(t)
	_, err := leader.node.Propose(testShard, c.batch(epoch, 2, 0, 100))
	require.ErrorIs(t, err, ErrBusy, "brokers 1 and 3 could commit it without broker 2")
	s.resume()
	require.NoError(t, <-removed)
	c.publish(leader, epoch, 3, 2, 100)
	c.same(leader, other)
}
