package raftnode

import (
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/lni/dragonboat/v4/raftio"
	pb "github.com/lni/dragonboat/v4/raftpb"
	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/protocol"
)

func TestFenceAdmits(t *testing.T) {
	fence := Fence{After: 5, Leader: 1, Candidate: 2}
	for _, c := range []struct {
		typ  pb.MessageType
		term uint64
		from protocol.BrokerID
		want bool
	}{
		{pb.Replicate, 6, 1, true}, {pb.Heartbeat, 7, 1, true}, {pb.ReadIndexResp, 6, 1, true}, {pb.RequestVote, 6, 2, true},
		{pb.Replicate, 5, 1, false}, {pb.Replicate, 6, 2, false}, {pb.RequestVote, 6, 1, false}, {pb.RequestPreVote, 6, 3, false},
		{pb.RequestVote, 5, 2, false}, {pb.TimeoutNow, 6, 1, false}, {pb.RequestPreVoteResp, 6, 1, false}, {pb.TimeoutNow, 6, 0, false},
	} {
		m := pb.Message{Type: c.typ, Term: c.term}
		require.Equal(t, c.want, fence.admits(&m, c.from), "%+v", c)
		require.False(t, Fence{}.admits(&m, c.from), "an isolated replica admits %+v", c)
		require.False(t, Fence{}.releases(&m), "an isolated replica releases %+v", c)
	}
	require.True(t, fence.releases(&pb.Message{Type: pb.ReplicateResp, Term: 6}))
	require.False(t, fence.releases(&pb.Message{Type: pb.ReplicateResp, Term: 5}))
	require.False(t, fence.releases(&pb.Message{Type: pb.RequestVote, Term: 6}))
}

// unreadableLog fails every read that includes one entry.
type unreadableLog struct {
	raftio.ILogDB
	index atomic.Uint64
}

var errUnreadable = errors.New("bad sector")

func (l *unreadableLog) IterateEntries(entries []pb.Entry, size, shard, replica, low, high, maxSize uint64) ([]pb.Entry, uint64, error) {
	if index := l.index.Load(); low <= index && index < high {
		return nil, 0, errUnreadable
	}
	return l.ILogDB.IterateEntries(entries, size, shard, replica, low, high, maxSize)
}

// A leader that cannot read what a follower needs has no snapshot to send instead. It stops, and the follower gets the real entry from
// the next leader.
func TestALeaderWithAnUnreadableEntryStops(t *testing.T) {
	c := newCluster(t)
	one := c.open(1)
	log, failed := &unreadableLog{ILogDB: one.node.logs.ILogDB}, make(chan error, 1)
	one.node.logs.ILogDB = log
	one.node.cfg.OnFailed = func(_ uint64, err error) { failed <- err }
	c.run(one, 1)
	two := c.start(2)
	c.start(3)
	_, epoch := c.elect(one)
	c.kill(3)
	c.publish(one, epoch, 9, 10, 100)
	log.index.Store(c.acknowledged(one, two) - 5)

	three := c.start(3)
	select {
	case err := <-failed:
		require.ErrorIs(t, err, errUnreadable)
	case <-time.After(soon):
		require.FailNow(t, "the leader goes on")
	}
	_, runs := one.node.Term(testShard)
	require.False(t, runs)
	c.elect(two)
	c.same(two, three)
}
