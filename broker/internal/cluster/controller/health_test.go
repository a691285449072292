package controller

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/raft/raftnode"
	"github.com/trunkline/trunkline/protocol"
)

func TestHealth(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.meta.catchUp()
		r.meta.register(3)
		topic := r.meta.create("a", 4, 3)
		r.start(r.config())
		defer r.c.Close()
		tp := func(i protocol.Partition) protocol.TopicPartition {
			return protocol.TopicPartition{Topic: topic.ID, Partition: i}
		}
		answers := func(length uint64, matches map[protocol.BrokerID]uint64) {
			synctest.Wait() // a mark that is due at this instant takes the earlier length
			r.host.mu.Lock()
			defer r.host.mu.Unlock()
			r.host.length, r.host.matches, r.host.answered = length, matches, time.Now()
		}
		for i, leader := range []protocol.BrokerID{1, 1, 2} { // nobody leads partition 3
			r.host.lead(topic.Partitions[i].Shard, 5, leader)
		}
		r.host.lead(raftnode.MetaShard, 5, 2)
		answers(100, map[protocol.BrokerID]uint64{2: 100, 3: 100})
		time.Sleep(2 * markEvery)
		answers(500, map[protocol.BrokerID]uint64{2: 480, 3: 100})
		require.Empty(t, r.c.Health().Leaderless, "it may have started a moment ago")
		answers(100, map[protocol.BrokerID]uint64{2: 100, 3: 100})
		time.Sleep(silentFor)
		answers(500, map[protocol.BrokerID]uint64{2: 480, 3: 100})
		h := r.c.Health()
		require.Empty(t, h.Behind, "both have what there was a second ago")
		require.Zero(t, h.Missing)
		require.Equal(t, []UnhealthyPartition{{TP: tp(3)}}, h.Leaderless)
		require.Equal(t, 1, h.LeaderlessTotal)

		time.Sleep(2 * markEvery)
		answers(700, map[protocol.BrokerID]uint64{2: 600, 3: 400})
		h = r.c.Health()
		require.Equal(t, []UnhealthyPartition{{tp(0), []protocol.BrokerID{3}}, {tp(1), []protocol.BrokerID{3}}}, h.Behind)
		require.Equal(t, 2, h.BehindTotal)
		require.Equal(t, 2, h.AtMinQuorum, "of two that are left both are needed")

		answers(700, map[protocol.BrokerID]uint64{2: 700, 3: 700})
		require.Empty(t, r.c.Health().Behind)
		time.Sleep(silentFor + time.Millisecond)
		require.Equal(t, []UnhealthyPartition{{tp(0), []protocol.BrokerID{2, 3}}, {tp(1), []protocol.BrokerID{2, 3}}}, r.c.Health().Behind, "silent")

		answers(700, map[protocol.BrokerID]uint64{2: 700})
		r.host.lead(raftnode.MetaShard, 6, 1)
		require.Equal(t, UnhealthyPartition{Brokers: []protocol.BrokerID{3}}, r.c.Health().Behind[0], "who never answered, of the metadata too")
	})
}

// How long a partition is without a leader is no question of the wall clock, which may be set back meanwhile.
func TestLostForIsMonotonic(t *testing.T) {
	var r replica
	begun := time.Now()
	r.ledBy(0, begun)
	r.ledBy(0, begun.Add(time.Second))
	require.Equal(t, begun, *r.lost.Load(), "with its monotonic reading")
	require.Equal(t, time.Minute, r.lostFor(begun.Add(time.Minute)))
	r.ledBy(2, begun)
	require.Zero(t, r.lostFor(begun.Add(time.Minute)))
}

func TestHealthIsBounded(t *testing.T) {
	h := Health{}
	for i := range protocol.Partition(maxUnhealthy + 20) {
		h.behind(protocol.TopicPartition{Topic: 1, Partition: maxUnhealthy + 19 - i}, []protocol.BrokerID{2}, 5)
	}
	require.Equal(t, maxUnhealthy+20, h.BehindTotal)
	require.Zero(t, h.AtMinQuorum, "four of five are left")
	kept := first(h.Behind)
	require.Len(t, kept, maxUnhealthy)
	require.Equal(t, protocol.Partition(maxUnhealthy-1), kept[maxUnhealthy-1].TP.Partition)
}

func TestCaughtUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.meta.register(3)
		topic := r.meta.create("a", 3, 3)
		r.start(r.config())
		defer r.c.Close()
		ctx := context.Background()
		require.ErrorContains(t, r.c.CaughtUp(ctx), "starting")
		r.meta.catchUp()
		synctest.Wait()
		require.NoError(t, r.c.CaughtUp(ctx))
		r.host.mu.Lock()
		r.host.fail[topic.Partitions[1].Shard] = errors.New("no leader")
		r.host.mu.Unlock()
		require.EqualError(t, r.c.CaughtUp(ctx), `1 of 3 replicas are behind or have no leader, for example topic "a" partition 1: no leader`)

		time.Sleep(offlineAfter / 2)
		require.Error(t, r.c.CaughtUpWhereOnline(ctx), "its voters run, and may be electing a leader")
		time.Sleep(offlineAfter)
		require.NoError(t, r.c.CaughtUpWhereOnline(ctx))
		require.Error(t, r.c.CaughtUp(ctx))
		r.host.lead(topic.Partitions[1].Shard, 2, 2)
		time.Sleep(2 * markEvery)
		require.Error(t, r.c.CaughtUpWhereOnline(ctx), "the replica is behind its leader")
	})
}

func TestSpare(t *testing.T) {
	type ids = []protocol.BrokerID
	require.NoError(t, spare(ids{1}, nil))
	require.NoError(t, spare(ids{1, 2, 3}, ids{4}))
	require.NoError(t, spare(ids{1, 2, 3, 4, 5}, ids{4}))
	require.ErrorContains(t, spare(ids{1, 2, 3}, ids{3}), "no majority if another broker stops")
	require.Error(t, spare(ids{1, 2, 3, 4, 5}, ids{4, 5}))
}
