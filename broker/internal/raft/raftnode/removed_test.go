package raftnode

import (
	"testing"
	"time"

	pb "github.com/lni/dragonboat/v4/raftpb"
	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/raft/raftnet"
)

func TestSurvivorOfTwoVotersMissesTheCommitOfTheRemoval(t *testing.T) {
	for name, restart := range map[string]bool{"running": false, "restarted": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := newStallingCluster(t, 2, 2)
			leaver, survivor := c.start(1), c.start(2)
			c.elect(leaver)
			last, _ := leaver.node.LastIndex(testShard)
			c.hiddenCommit.Store(last + 1)
			_, err := leaver.node.nh.RequestDeleteReplica(testShard, 1, c.membership(leaver).ConfigChangeID, soon)
			require.NoError(t, err)
			require.Eventually(t, func() bool { return len(leaver.removed) == 1 }, soon, time.Millisecond)
			survivor.await(t, "its candidacy", func(l Leadership) bool { return l.Leader == 0 && l.Last == 1 })
			if restart {
				c.kill(1)
				c.kill(2)
				leaver = c.start(1)
				require.Eventually(t, func() bool { return len(leaver.removed) == 1 }, soon, time.Millisecond)
				survivor = c.start(2)
			}
			c.hiddenCommit.Store(0)
			c.elect(survivor)
			require.Len(t, c.membership(survivor).Voters, 1)
		})
	}
}

func TestASnapshotSupersedesTheLogOfARemovedReplica(t *testing.T) {
	c := newCluster(t)
	one, two := c.start(1), c.start(2)
	l, _ := c.elect(one)
	c.acknowledged(one, two)
	c.removeFirst(one)
	s, _ := one.node.shard(testShard)
	removal, ok := one.node.lastCommitted(s)
	require.True(t, ok)

	want := logEnd{index: removal.index + 1, term: l.Term + 1}
	for _, u := range []pb.Update{
		{EntriesToSave: []pb.Entry{{Index: want.index, Term: l.Term}, {Index: want.index + 1, Term: l.Term}}},
		{State: pb.State{Term: want.term, Commit: want.index}, Snapshot: pb.Snapshot{ShardID: testShard, Index: want.index, Term: want.term}},
	} {
		u.ShardID, u.ReplicaID = testShard, 1
		require.NoError(t, one.node.logs.ILogDB.SaveRaftState([]pb.Update{u}, 1))
	}
	got, ok := one.node.lastCommitted(s)
	require.True(t, ok)
	require.Equal(t, want, got)
}

func TestVotersStayPairedUntilTheLogMayPromoteALearner(t *testing.T) {
	for name, paired := range map[string]bool{"added": true, "promoted": false} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := newStallingCluster(t, 3, 2)
			leader, follower := c.start(1), c.start(2)
			c.elect(leader)
			request := leader.node.nh.RequestAddNonVoting
			if !paired {
				request = leader.node.nh.RequestAddReplica
			}
			require.Eventually(t, func() bool { return follower.node.Paired(testShard, 1, LearnerLog{}) }, soon, time.Millisecond)
			last, _ := leader.node.LastIndex(testShard)
			c.hiddenCommit.Store(last + 1)
			_, err := request(testShard, 3, raftnet.Target(3), c.membership(leader).ConfigChangeID, soon)
			require.NoError(t, err)
			require.Eventually(t, func() bool { now, _ := follower.node.LastIndex(testShard); return now > last }, soon, time.Millisecond)
			term, _ := follower.node.Term(testShard)
			for _, unsafe := range []LearnerLog{{}, {4, term, term, last}, {3, term + 1, term, last}, {3, term, term, last + 2}} {
				require.Equal(t, paired, follower.node.Paired(testShard, 1, unsafe), unsafe)
			}
			require.True(t, follower.node.Paired(testShard, 1, LearnerLog{3, term, term, last + 1}))
		})
	}
}
