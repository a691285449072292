package planner

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/trunkline/trunkline/broker/internal/cluster/meta"
	"github.com/trunkline/trunkline/protocol"
)

func TestReassignedPartitionsStayUntilABrokerLeavesOrTheyAreReleased(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		s := elastic(t, "aaa", "aa")
		s.topic("calls", 5, 3)
		s.settle()
		topic := func() *meta.Topic { return s.meta.Image().Topics()[0] }
		target := rapid.Permutation([]protocol.BrokerID{1, 2, 3, 4, 5}).Draw(t, "brokers")[:rapid.IntRange(1, 4).Draw(t, "replicas")]
		for i := range protocol.Partition(5) {
			require.Equal(t, 3, topic().Replicas)
			require.NoError(t, s.meta.Reassign(context.Background(), protocol.TopicPartition{Topic: topic().ID, Partition: i}, target, true))
			s.settle()
			require.Equal(t, target, topic().Partitions[i].Brokers())
		}
		require.Equal(t, len(target), topic().Replicas)
		require.Empty(t, s.meta.Relocations())

		if rapid.Bool().Draw(t, "leaves") {
			s.set(target[0], meta.Leaving)
			s.settle()
			require.True(t, s.meta.Image().Retired(target[0]))
			require.Equal(t, target[1:], topic().Partitions[0].Brokers()[1:])
			return
		}
		s.want("calls", uint32(len(target)))
		s.settle()
		replicas, _ := s.counts()
		requireEven(t, replicas, 1, 2, 3, 4, 5)
	})
}
