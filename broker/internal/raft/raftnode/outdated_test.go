package raftnode

import (
	"context"
	"testing"
	"time"

	pb "github.com/lni/dragonboat/v4/raftpb"
	"github.com/stretchr/testify/require"
)

// beat shows a broker a heartbeat of broker 1, and returns what Raft would be told to commit, if it gets the heartbeat.
func (b *testBroker) beat(term, commit uint64) (told uint64, admitted bool) {
	batch := b.node.ownBatch([]pb.Message{{Type: pb.Heartbeat, ShardID: testShard, From: 1, To: uint64(b.id), Term: term, Commit: commit}})
	admitted = b.node.admit(&batch)
	return batch.Requests[0].Commit, admitted
}

// acknowledged waits until the leader knows that a follower has all of its log, and returns where that ends.
func (c *cluster) acknowledged(leader, follower *testBroker) (last uint64) {
	c.t.Helper()
	require.Eventually(c.t, func() bool {
		last, _ = leader.node.LastIndex(testShard)
		match, _ := leader.node.Match(testShard, follower.id)
		return match == last
	}, soon, time.Millisecond)
	return last
}

// TestALossIsFoundLongAfterTheStart: a virtual machine that is set back with its memory does not start again. Raft would panic.
func TestALossIsFoundLongAfterTheStart(t *testing.T) {
	c := newCluster(t)
	one, two := c.start(1), c.start(2)
	l, epoch := c.elect(one)
	c.publish(one, epoch, 9, 3, 100)
	last := c.acknowledged(one, two)

	told, admitted := two.beat(l.Term, last)
	require.True(t, admitted)
	require.Equal(t, last, told)
	_, admitted = two.beat(l.Term, last+1)
	require.False(t, admitted)
}

// TestAFormerLeaderProvesNothing: what it was told may have been cut off the log since, and Raft does not listen to it.
func TestAFormerLeaderProvesNothing(t *testing.T) {
	c := newCluster(t)
	one, two := c.start(1), c.start(2)
	l, _ := c.elect(one)
	last := c.acknowledged(one, two)
	c.kill(1)
	c.kill(2)

	_, admitted := c.start(2).beat(l.Term-1, last+1)
	require.True(t, admitted)
}

// TestTheTailOfAnOldCopyIsNotCommitted: the copy ends with entries that a later leader replaced, who remembers that its own were acknowledged.
func TestTheTailOfAnOldCopyIsNotCommitted(t *testing.T) {
	c := newCluster(t)
	one, two := c.start(1), c.start(2)
	l, epoch := c.elect(two)
	tail := c.acknowledged(two, one) + 1
	c.kill(1)
	ctx, cancel := context.WithCancel(c.context())
	proposed := make(chan struct{})
	cmd := c.batch(epoch, 9, 0, 100)
	go func() {
		defer close(proposed)
		_, _ = two.node.ProposeWait(ctx, testShard, cmd) // there is no majority
	}()
	require.Eventually(t, func() bool { last, _ := two.node.LastIndex(testShard); return last == tail }, soon, time.Millisecond)
	cancel()
	<-proposed
	c.kill(2)

	two = c.start(2)
	told, admitted := two.beat(l.Term+1, tail)
	require.True(t, admitted)
	require.Zero(t, told)
	told, _ = two.beat(l.Term, tail)
	require.Equal(t, tail, told, "the leader that wrote the tail may commit it: no other message would, on an idle shard")
}
