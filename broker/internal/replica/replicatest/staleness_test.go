package replicatest

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/internal/wait"
)

func currentUntil(t *testing.T, l *incarnation) <-chan struct{} {
	t.Helper()
	stale, ok := l.p.Current()
	require.True(t, ok)
	return stale
}

func TestReplicasKnowWhetherTheyAreCurrent(t *testing.T) {
	t.Parallel()
	quiescent(t, "idle and busy", func(t *testing.T, c *cluster, leader *incarnation) {
		time.Sleep(longSilence)
		follower := c.follower()
		leaderStale, followerStale := currentUntil(t, leader), currentUntil(t, follower)
		require.True(t, leader.node.Idle() && follower.node.Idle(), "asking wakes nobody")
		c.burst()
		c.quiesce()
		require.False(t, wait.IsClosed(leaderStale) || wait.IsClosed(followerStale))
	})
	quiescent(t, "a deaf follower", func(t *testing.T, c *cluster, leader *incarnation) {
		follower := c.follower()
		leaderStale, followerStale := currentUntil(t, leader), currentUntil(t, follower)
		c.net.set(netConditions{cut: true}, c.net.into(follower.id)...)
		time.Sleep(3 * electionTicks * tick)
		require.True(t, wait.IsClosed(followerStale))
		require.False(t, wait.IsClosed(leaderStale))
		c.net.set(netConditions{}, c.net.all()...)
		c.quiesce()
		require.False(t, wait.IsClosed(currentUntil(t, follower)))
	})
	quiescent(t, "a follower that hears heartbeats but lacks entries", func(t *testing.T, c *cluster, _ *incarnation) {
		follower := c.follower()
		stale := currentUntil(t, follower)
		c.net.set(netConditions{cut: true}, append(c.net.into(follower.id), c.net.outOf(follower.id)...)...)
		_, _, err := c.leader().p.OpenProducer(t.Context(), 7, 1)
		require.NoError(t, err)
		time.Sleep(tick)
		c.net.set(netConditions{}, c.net.into(follower.id)...)
		time.Sleep(3 * electionTicks * tick)
		require.True(t, wait.IsClosed(stale))
	})
	quiescent(t, "a leader without a majority", func(t *testing.T, c *cluster, leader *incarnation) {
		stale := currentUntil(t, leader)
		c.net.set(netConditions{cut: true}, c.net.all()...)
		time.Sleep(5 * electionTicks * tick)
		require.True(t, wait.IsClosed(stale))
	})
}
