package replicatest

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/raft/raftnode"
	"github.com/trunkline/trunkline/protocol"
)

// longSilence lasts several election timeouts.
const longSilence = 10 * electionTicks * tick

// trusted stands in for package liveness: l trusts the running brokers to which both links work.
func (c *cluster) trusted(l *incarnation) map[protocol.BrokerID]uint64 {
	out := map[protocol.BrokerID]uint64{}
	for _, peer := range c.running() {
		if peer.id == l.id && peer != l {
			continue // l has ended, but it ticks until it is closed, and it has no link to its successor.
		}
		reached := peer == l || c.blind.Load() || c.net.works(l.id, peer.id) && c.net.works(peer.id, l.id)
		if reached && !peer.released.Load() {
			out[peer.id] = peer.node.Generation()
		}
	}
	return out
}

func (n *network) works(from, to protocol.BrokerID) bool {
	l := n.links[direction{from, to}]
	l.mu.Lock()
	defer l.mu.Unlock()
	return !l.now.cut && !l.now.hold
}

// quiesce waits until all replicas are quiescent, and returns the leader.
func (c *cluster) quiesce() *incarnation {
	c.t.Helper()
	c.eventually("the replicas do not quiesce", func() bool {
		for _, l := range c.running() {
			if !l.node.Idle() {
				return false
			}
		}
		return c.serving(0) != nil
	})
	return c.leader()
}

// burst publishes some batches, and checks all replicas.
func (c *cluster) burst() {
	u := c.publish(100)
	u.progress(10)
	c.check(u)
}

// quiescent runs a test on a cluster that has quiesced under a leader.
func quiescent(t *testing.T, name string, test func(t *testing.T, c *cluster, leader *incarnation)) {
	t.Run(name, func(t *testing.T) {
		t.Parallel()
		synctest.Test(t, func(t *testing.T) {
			c := newCluster(t, 48, options{})
			test(t, c, c.quiesce())
		})
	})
}

func TestQuiescenceKeepsTheLeader(t *testing.T) {
	t.Parallel()
	keeps := func(name string, disturb func(t *testing.T, c *cluster, leader *incarnation)) {
		quiescent(t, name, func(t *testing.T, c *cluster, leader *incarnation) {
			term := leader.p.Status().Term
			disturb(t, c, leader)
			time.Sleep(longSilence)
			require.Equal(t, term, c.quiesce().p.Status().Term)
			c.settle()
		})
	}
	keeps("nothing is sent, and followers count as heard", func(t *testing.T, c *cluster, leader *incarnation) {
		c.blind.Store(true)
		c.net.set(netConditions{cut: true}, c.net.all()...)
		time.Sleep(longSilence)
		require.Zero(t, c.net.lost(c.net.all()))
		_, heard, ok := leader.node.Progress(shard, uint64(c.follower().id))
		require.True(t, ok)
		require.Zero(t, time.Since(heard))
	})
	keeps("publish", func(_ *testing.T, c *cluster, _ *incarnation) { c.burst() })
	keeps("read on a follower", func(t *testing.T, c *cluster, _ *incarnation) {
		require.NoError(t, c.follower().node.Barrier(t.Context(), shard))
	})
	keeps("a follower wakes alone", func(t *testing.T, c *cluster, leader *incarnation) {
		follower := c.follower()
		require.NoError(t, follower.node.Compact(t.Context(), shard, 2))
		for range 3 * electionTicks {
			time.Sleep(tick)
			require.Equal(t, leader.id, follower.p.Status().Leader)
		}
	})
	keeps("a follower restarts", func(_ *testing.T, c *cluster, _ *incarnation) { c.again(c.follower().id, powerCut(c.seed)) })
	keeps("a follower misses records", func(t *testing.T, c *cluster, leader *incarnation) {
		c.blind.Store(true)
		links := c.net.into(c.follower().id)
		c.net.set(netConditions{cut: true}, links...)
		u := c.publish(100)
		u.progress(10)
		u.finish()
		time.Sleep(longSilence)
		require.False(t, leader.node.Idle())
		c.net.set(netConditions{}, links...)
		c.check(u)
	})
	keeps("a follower is rolled back", func(t *testing.T, c *cluster, leader *incarnation) {
		old := c.again(c.follower().id, killed)
		old.released.Store(true)
		time.Sleep(4 * longSilence)
		require.False(t, leader.node.Idle(), "an earlier release needs heartbeats")
		old.released.Store(false)
	})
}

// TestQuiescentLeaderIsReplaced has only Raft's own timeouts to elect with, and no client that would wake a replica.
func TestQuiescentLeaderIsReplaced(t *testing.T) {
	t.Parallel()
	replaces := func(name string, fault func(c *cluster, leader *incarnation)) {
		quiescent(t, name, func(_ *testing.T, c *cluster, leader *incarnation) {
			term := leader.p.Status().Term
			fault(c, leader)
			c.eventually("no other leader is elected", func() bool {
				next := c.serving(leader.id)
				return next != nil && next.p.Status().Term > term
			})
		})
	}
	cut := func(c *cluster, leader *incarnation, links []direction) {
		c.net.set(netConditions{cut: true}, links...)
		c.eventually("the leader does not step down", func() bool { return !leader.p.Status().Leading })
	}
	replaces("killed", func(c *cluster, l *incarnation) { c.end(l.id, killed) })
	replaces("deaf", func(c *cluster, l *incarnation) { cut(c, l, c.net.into(l.id)) })
	replaces("mute", func(c *cluster, l *incarnation) { cut(c, l, c.net.outOf(l.id)) })
	replaces("its replica stops", func(c *cluster, l *incarnation) { require.NoError(c.t, l.node.Stop(shard)) })
	replaces("transfer", func(c *cluster, l *incarnation) {
		require.NoError(c.t, l.p.Transfer(c.t.Context(), c.follower().id, 0))
	})
	replaces("its disk stalls", func(c *cluster, l *incarnation) {
		l.held.close()
		_, err := l.node.Propose(shard, nil)
		require.NoError(c.t, err)
	})
	replaces("its disk stalls after it has woken", func(c *cluster, l *incarnation) {
		c.burst()
		l.held.close()
	})
	replaces("it steps down unheard", func(c *cluster, l *incarnation) {
		c.blind.Store(true)
		c.net.set(netConditions{cut: true}, c.net.outOf(l.id)...)
		require.ErrorIs(c.t, l.node.Barrier(c.t.Context(), shard), raftnode.ErrUndecided, "the read must time out")
	})
	replaces("it is deposed unheard", func(c *cluster, l *incarnation) {
		c.blind.Store(true)
		next := c.follower()
		c.net.set(netConditions{cut: true}, c.net.into(l.id)...)
		next.node.Campaign(shard)
		c.eventually("the leader does not step down", func() bool { return !l.p.Status().Leading })
	})
}

func TestQuiescenceAndMembers(t *testing.T) {
	t.Parallel()
	quiescent(t, "a learner keeps the leader active until it is removed", func(t *testing.T, c *cluster, leader *incarnation) {
		members, err := leader.node.Membership(t.Context(), shard)
		require.NoError(t, err)
		gone := c.follower().id
		require.NoError(t, leader.node.RemoveReplica(t.Context(), shard, uint64(gone), members.ConfigChangeID))
		c.end(gone, killed)
		c.quiesce()

		members, err = leader.node.Membership(t.Context(), shard)
		require.NoError(t, err)
		require.NoError(t, leader.node.AddLearner(t.Context(), shard, raftnode.Replica{Broker: gone, ReplicaID: 9}, members.ConfigChangeID))
		time.Sleep(4 * longSilence)
		require.False(t, leader.node.Idle())
	})
}
