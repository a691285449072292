package broker

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client"
)

// newGrowingQueue returns a cluster whose topic "jobs" keeps its finished messages.
func newGrowingQueue(t *testing.T) *retainedQueue {
	q := newRetainedQueue(t, 3)
	_, err := q.c.Admin().AlterTopic(q.ctx, "jobs", client.TopicChange{QueueRetention: new(false)})
	require.NoError(t, err)
	return q
}

func (q *retainedQueue) grow() error {
	_, err := q.c.Admin().AlterTopic(q.ctx, "jobs", client.TopicChange{Partitions: new(4)})
	return err
}

func TestAnOrderedQueueGetsNoMessagesFromBeforeAGrowth(t *testing.T) {
	simulate(t, func(t *testing.T) {
		const refusal = "cannot keep the order"
		q := newGrowingQueue(t)
		admin, ordered := q.c.Admin(), client.JobPolicy{Ordered: true}
		start := func(name string, at client.Start) error {
			w, err := q.c.Worker(q.ctx, "jobs", name, client.StartAt(at), client.WithPolicy(ordered))
			if err != nil {
				return err
			}
			return w.Close(q.ctx)
		}
		q.work("work", nil)
		q.publishKeys("old")
		require.NoError(t, q.grow())

		require.ErrorContains(t, start("new", client.Earliest()), refusal)
		_, err := admin.SubscriptionPolicy(q.ctx, "jobs", "new")
		require.ErrorIs(t, err, client.ErrNotFound, "a refused worker leaves nothing behind")
		require.NoError(t, start("new", client.Latest()))

		require.ErrorContains(t, start("work", client.Latest()), refusal)
		_, err = admin.SetSubscriptionPolicy(q.ctx, "jobs", "work", ordered)
		require.ErrorContains(t, err, refusal)
		q.work("work", []string{"old"})
		_, err = admin.SetSubscriptionPolicy(q.ctx, "jobs", "work", ordered)
		require.NoError(t, err)

		_, err = admin.SeekSubscription(q.ctx, "jobs", "work", client.Seek{To: client.Earliest(), Force: true})
		require.ErrorContains(t, err, refusal)
		q.publishKeys("new")
		require.NoError(t, start("work", client.Earliest()), "a queue that is ordered stays so")
		_, err = admin.SeekSubscription(q.ctx, "jobs", "work", client.Seek{To: client.AtTime(time.Now().Add(time.Second)), Force: true})
		require.NoError(t, err)
	})
}
