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
		q.ctx = t.Context()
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
		time.Sleep(4 * time.Minute)
		require.ErrorContains(t, start("new", client.Latest()), "Kafka producers may use the former ones")
		time.Sleep(time.Minute + time.Second)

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

func TestWithoutKafkaAnEmptyQueueIsOrderedRightAfterAGrowth(t *testing.T) {
	simulate(t, func(t *testing.T) {
		ctx := t.Context()
		c := newClusterWith(t, 1, func(cfg Config) Config { return cfg }).sdk(ctx)
		defer c.Close(ctx)
		_, err := c.Admin().CreateTopic(ctx, "jobs", client.TopicSpec{Partitions: 1})
		require.NoError(t, err)
		_, err = c.Admin().AlterTopic(ctx, "jobs", client.TopicChange{Partitions: new(4)})
		require.NoError(t, err)
		_, err = c.Worker(ctx, "jobs", "work", client.WithPolicy(client.JobPolicy{Ordered: true}))
		require.NoError(t, err)
	})
}

func TestAParkedKeyPreventsAddedPartitions(t *testing.T) {
	simulate(t, func(t *testing.T) {
		q := newGrowingQueue(t)
		w, err := q.c.Worker(q.ctx, "jobs", "work")
		require.NoError(t, err)
		defer w.Close(q.ctx)
		receive := func() *client.Job {
			j, err := w.Receive(q.ctx)
			require.NoError(t, err)
			return j
		}
		park := func(j *client.Job) {
			require.NoError(t, w.Park(0, j))
			require.NoError(t, w.Commit(q.ctx))
		}
		key := "k"
		for client.Murmur2Partition([]byte(key), 4) == 0 {
			key += "k"
		}
		q.publishKeys(key)
		park(receive())
		require.ErrorContains(t, q.grow(), "later jobs of parked keys")
		require.NoError(t, q.c.Wake(q.ctx, "jobs", "work", key))
		old := receive()
		require.NoError(t, q.grow())

		// One call wakes a key in its former partition and in its present one.
		time.Sleep(time.Second)
		q.publishKeys(key)
		later := receive()
		require.NotEqual(t, old.Partition, later.Partition)
		park(old)
		park(later)
		require.NoError(t, q.c.Wake(q.ctx, "jobs", "work", key))
		require.ElementsMatch(t, []client.MessageID{old.ID(), later.ID()}, []client.MessageID{receive().ID(), receive().ID()})
	})
}
