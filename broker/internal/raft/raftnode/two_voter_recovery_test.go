package raftnode

import (
	"context"
	"testing"
	"time"

	pb "github.com/lni/dragonboat/v4/raftpb"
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

func TestProposalsStayPausedUntilAnUndecidedRemovalIsApplied(t *testing.T) {
	t.Parallel()
	c := newStallingCluster(t, 3, 3)
	leader, other := c.start(1), c.start(2)
	c.start(3)
	_, epoch := c.elect(leader)
	decidedOn := c.membership(leader).ConfigChangeID
	ctx, cancel := context.WithCancel(c.context())
	defer cancel()
	s, removed := c.stallNextSave(), make(chan error, 1)
	go func() { removed <- leader.node.RemoveReplica(ctx, testShard, 3, decidedOn) }()
	s.await(t)
	cancel()
	require.ErrorIs(t, <-removed, ErrUndecided)
	_, err := leader.node.Propose(testShard, c.batch(epoch, 2, 0, 100))
	require.ErrorIs(t, err, ErrBusy)
	forwards := func() (delivered bool) {
		batch := pb.MessageBatch{Requests: []pb.Message{{Type: pb.Propose, ShardID: testShard, From: 2, To: 1}}}
		leader.node.deliverForwarded(&batch, func(pb.MessageBatch) { delivered = true })
		return delivered || len(batch.Requests) > 0
	}
	require.False(t, forwards(), "a follower's proposal passed the pause")
	s.resume()
	require.Eventually(t, forwards, soon, time.Millisecond)
	require.Len(t, c.membership(leader).Voters, 2)
	c.publish(leader, epoch, 3, 2, 100)
	c.same(leader, other)
}

func TestALeadershipContextEndsWithItsTerm(t *testing.T) {
	t.Parallel()
	c := newStallingCluster(t, 2, 2)
	leader := c.start(1)
	c.start(2)
	l, _ := c.elect(leader)
	ctx, cancel := leader.node.leadershipContext(t.Context(), l)
	defer cancel()
	require.NoError(t, ctx.Err())
	leader.node.reelect(c.context(), testShard, l.Term+1)
	require.Eventually(t, func() bool { return ctx.Err() != nil }, soon, time.Millisecond)
}

func TestAnUncommittedRemovalUnpairsOnlyItsOwnReplica(t *testing.T) {
	for removed, paired := range map[uint64]bool{1: false, 2: true} {
		c := newStallingCluster(t, 2, 2)
		leader := c.start(1)
		c.start(2)
		c.elect(leader)
		decidedOn := c.membership(leader).ConfigChangeID
		s := c.stallNextSave()
		c.hiddenCommit.Store(1) // the other voter gets nothing more
		_, err := leader.node.nh.RequestDeleteReplica(testShard, removed, decidedOn, soon)
		require.NoError(t, err)
		s.await(t)
		s.resume()
		require.Eventually(t, func() bool { last, _ := leader.node.LastIndex(testShard); return last >= s.last }, soon, time.Millisecond)
		require.Equal(t, paired, leader.node.Paired(testShard, 2, LearnerLog{}), "removal of replica %d", removed)
	}
}
