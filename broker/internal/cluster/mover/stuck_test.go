package mover

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/raft/raftnode"
	"github.com/trunkline/trunkline/protocol"
)

// TestAMoveWithoutProgressIsUndone: the broker is alive, but a replica cannot start there. Its move would keep others from beginning for ever.
func TestAMoveWithoutProgressIsUndone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFake()
		topic := f.cluster(t, 1)
		f.match.Store(0)
		f.sending.Store(true)
		f.run(t)
		f.move(t, topic, 0, false)
		in(3 * patience)
		require.Len(t, f.Image().Moves(), 1, "it may be waiting for its snapshot")
		f.sending.Store(false)
		in(patience / 2)
		f.match.Store(3)
		in(patience - time.Minute)
		require.Len(t, f.Image().Moves(), 1, "it got something")
		in(2 * time.Minute)
		require.Empty(t, f.Image().Moves())
		p, _ := f.Image().Placement(protocol.TopicPartition{Topic: topic.ID})
		require.Equal(t, topic.Partitions[0].Replicas, p.Replicas)
		require.Len(t, f.shards[p.Shard].Voters, 3)
		require.Empty(t, f.shards[p.Shard].Learners)
	})
}

// TestAReplicaThatAppliesItsSnapshotIsNotStuck: that takes minutes if it is large, and meanwhile it gets nothing if nobody publishes.
func TestAReplicaThatAppliesItsSnapshotIsNotStuck(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFake()
		topic := f.cluster(t, 1)
		f.failing(func(what string) error {
			if what == "show" {
				return raftnode.ErrNotReady
			}
			return nil
		})
		f.run(t)
		_, id := f.move(t, topic, 0, false)
		in(3 * patience)
		require.Len(t, f.Image().Moves(), 1)
		require.Equal(t, id, f.Image().Moves()[0].ID)
		require.False(t, f.Image().Moves()[0].Undo)
		f.mute.Store(new(time.Now()))
		in(patience + time.Minute)
		require.Empty(t, f.Image().Moves(), "it has ended, and answers no more")
	})
}

// TestPatienceHasAMinimum: brokers that repair in a hurry would give up each move before its replica can start.
func TestPatienceHasAMinimum(t *testing.T) {
	require.Equal(t, leastPatience, New(Config{Patience: time.Second}).cfg.Patience)
	require.Equal(t, patience, New(Config{}).cfg.Patience)
}
