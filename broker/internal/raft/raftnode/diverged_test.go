package raftnode

import (
	"sync/atomic"
	"testing"
	"time"

	pb "github.com/lni/dragonboat/v4/raftpb"
	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/protocol"
)

// countingGuard is the guard of all brokers of a cluster.
type countingGuard struct {
	conflicts               atomic.Int32
	peer                    atomic.Uint64 // of the last conflict
	noSend, noInstall       atomic.Bool
	unsent, refusedInstalls atomic.Int32
}

func (g *countingGuard) Conflict(_ uint64, peer protocol.BrokerID, _ uint64, _ string) {
	g.conflicts.Add(1)
	g.peer.Store(uint64(peer))
}

func (g *countingGuard) MaySend(uint64) bool { return !g.noSend.Load() || g.unsent.Add(1) < 0 }

func (g *countingGuard) MayInstall(uint64, protocol.BrokerID) bool {
	return !g.noInstall.Load() || g.refusedInstalls.Add(1) < 0
}

func newGuardedCluster(t *testing.T) (*cluster, *countingGuard) {
	c, g := newCluster(t), &countingGuard{}
	c.adjust = func(cfg *Config) { cfg.Guard, cfg.Tick = g, 20*time.Millisecond }
	return c, g
}

// passes reports whether Raft would get a message.
func (b *testBroker) passes(m pb.Message) bool {
	m.ShardID, m.To = testShard, uint64(b.id)
	batch := pb.MessageBatch{Requests: []pb.Message{m}}
	b.node.dropConflicts(&batch)
	return len(batch.Requests) == 1
}

func TestAnAcknowledgementBeyondTheLogIsAConflict(t *testing.T) {
	c, g := newGuardedCluster(t)
	one, two := c.start(1), c.start(2)
	l, epoch := c.elect(one)
	c.publish(one, epoch, 9, 20, 100)
	last := c.acknowledged(one, two)
	ack := func(term, index uint64) pb.Message {
		return pb.Message{Type: pb.ReplicateResp, From: 2, Term: term, LogIndex: index}
	}
	require.True(t, one.passes(ack(l.Term, last)))
	require.True(t, one.passes(ack(l.Term-1, last+1)), "the log of an earlier term may have been longer")
	require.Zero(t, g.conflicts.Load())
	require.False(t, one.passes(ack(l.Term, last+1)))
	require.EqualValues(t, 2, g.peer.Load())

	one.node.noteOffers(&pb.MessageBatch{Requests: []pb.Message{
		{Type: pb.Replicate, ShardID: testShard, From: 1, Term: l.Term, LogIndex: last, Entries: make([]pb.Entry, 1)},
	}})
	require.True(t, one.passes(ack(l.Term, last+1)), "a follower may save an entry before its leader does")
}

func TestACandidateMayBeAheadOfARemovedReplica(t *testing.T) {
	c, g := newGuardedCluster(t)
	one, two := c.start(1), c.start(2)
	l, _ := c.elect(one)
	c.acknowledged(one, two)
	c.removeFirst(one)

	one.passes(pb.Message{Type: pb.ReplicateResp, From: 2, Term: l.Term, LogIndex: 1000})
	require.Zero(t, g.conflicts.Load())
}

func TestAnotherTermAtACommittedIndexIsAConflict(t *testing.T) {
	c, g := newGuardedCluster(t)
	one, two := c.start(1), c.start(2)
	l, epoch := c.elect(one)
	c.publish(one, epoch, 9, 5, 100)
	last := c.acknowledged(one, two)
	c.same(one, two)
	c.kill(1)
	c.kill(2)
	two = c.start(2)
	next := l.Term + 1
	entries := func(term, after, afterTerm uint64, terms ...uint64) pb.Message {
		m := pb.Message{Type: pb.Replicate, From: 3, Term: term, LogIndex: after, LogTerm: afterTerm}
		for i, term := range terms {
			m.Entries = append(m.Entries, pb.Entry{Index: after + uint64(i) + 1, Term: term})
		}
		return m
	}
	require.True(t, two.passes(entries(l.Term-1, last-2, l.Term-1)), "a deposed leader may lack what was committed later")
	require.True(t, two.passes(entries(next, last-2, l.Term, l.Term, l.Term, next)))
	require.True(t, two.passes(entries(next, last+5, next)), "the follower only lags")
	require.Zero(t, g.conflicts.Load())
	require.False(t, two.passes(entries(next, last-2, next)))
	require.False(t, two.passes(entries(next, last-3, l.Term, next)))
	require.EqualValues(t, 3, g.peer.Load())

	// That leader must lose its majority, and must not be elected again.
	responses := pb.MessageBatch{Requests: []pb.Message{
		{Type: pb.HeartbeatResp, ShardID: testShard, Term: next}, {Type: pb.HeartbeatResp, ShardID: testShard, Term: next + 1},
	}}
	two.node.dropConflictingResponses(&responses)
	require.Len(t, responses.Requests, 1)
	require.Equal(t, next+1, responses.Requests[0].Term)
	require.False(t, two.passes(pb.Message{Type: pb.RequestVote, From: 3, Term: next + 1, LogTerm: next}))
	require.True(t, two.passes(pb.Message{Type: pb.RequestVote, From: 1, Term: next + 1, LogTerm: l.Term}))
}

func TestTheGuardDecidesAboutSnapshots(t *testing.T) {
	c, g := newGuardedCluster(t)
	g.noSend.Store(true)
	g.noInstall.Store(true)
	one := c.start(1)
	c.start(2)
	_, epoch := c.elect(one)
	c.publish(one, epoch, 9, 5, 100)
	require.NoError(t, one.node.Compact(c.context(), testShard, one.machine.Applied()-1))
	three := c.start(3)
	require.Eventually(t, func() bool { return g.unsent.Load() > 0 }, soon, time.Millisecond)
	require.Zero(t, g.refusedInstalls.Load())
	g.noSend.Store(false)
	require.Eventually(t, func() bool { return g.refusedInstalls.Load() > 1 }, soon, time.Millisecond)
	require.Zero(t, three.machine.Applied())
	g.noInstall.Store(false)
	c.same(one, three)
	require.Zero(t, g.conflicts.Load())
}
