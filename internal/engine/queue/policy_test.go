package queue

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// TestPolicyOfReconnectingWorker checks that the policy which a reconnecting worker brings applies only where none is
// stored.
func TestPolicyOfReconnectingWorker(t *testing.T) {
	c := newCluster(t, 1)
	kept := func(name string) wire.Policy {
		_, _, err := c.m.Open(t.Context(), &wire.WorkOpen{
			Topic: topic, Subscription: name, Worker: "w", Again: true, Policy: &wire.Policy{Ordered: true, MaxAttempts: 3},
		})
		require.NoError(t, err)
		q, ok := c.partitions[0].Queue(name)
		require.True(t, ok)
		var p wire.Policy
		require.NoError(t, p.Decode(q.Policy))
		return p
	}
	_, err := c.partitions[0].Do(t.Context(), state.QueueOpen("bare", 0, nil))
	require.NoError(t, err)
	require.Equal(t, wire.Policy{Ordered: true, MaxAttempts: 3}, kept("bare"))

	newer := wire.Policy{MaxAttempts: 7}
	_, err = c.partitions[0].Do(t.Context(), state.QueueOpen("newer", 0, newer.Append(nil)))
	require.NoError(t, err)
	require.Equal(t, newer, kept("newer"))
}

// TestNewPartitionsHaveThePolicy: workers do not connect again for a partition that is added.
func TestNewPartitionsHaveThePolicy(t *testing.T) {
	c := newCluster(t, 1)
	policy := &wire.Policy{Ordered: true, MaxAttempts: 3, DeadLetterTo: "dead"}
	w := c.worker(10, policy)
	c.addPartition()
	c.m.BecameLeader(protocol.TopicPartition{Topic: topic, Partition: 1})
	c.publish(1, text("k", "a"), text("k", "b"))
	require.Equal(t, []string{"a"}, values(w.next(1)))
	w.expectNone(30 * time.Millisecond)
	q, _ := c.partitions[1].Queue("work")
	require.Equal(t, policy.Append(nil), q.Policy)
}

// TestDeadLettersNeedAnotherTopic: in their own they would come back to the same workers, and die again.
func TestDeadLettersNeedAnotherTopic(t *testing.T) {
	c := newCluster(t, 1)
	for _, to := range []string{"jobs", "no topic"} {
		_, _, err := c.m.Open(t.Context(), &wire.WorkOpen{Topic: topic, Subscription: "work", Worker: "w", Policy: &wire.Policy{DeadLetterTo: to}})
		require.ErrorIs(t, err, protocol.ErrInvalidRequest)
	}
}
