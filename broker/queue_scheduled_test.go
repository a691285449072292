package broker

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/protocol"
)

func TestAShorterRetentionKeepsScheduledJobs(t *testing.T) {
	simulate(t, func(t *testing.T) {
		const retention, delay = 3 * time.Second, 20 * time.Second
		q := newRetainedQueue(t, 1)
		alter := func(change client.TopicChange) {
			_, err := q.c.Admin().AlterTopic(q.ctx, "jobs", change)
			require.NoError(t, err)
		}
		beginsAt := func(start protocol.Offset) func() bool {
			return func() bool {
				d, err := q.c.Admin().DescribeTopic(q.ctx, "jobs")
				return err == nil && d.Partitions[0].Start == start
			}
		}
		alter(client.TopicChange{QueueRetention: new(false), Retention: new(time.Hour)})
		q.work("work", nil)
		q.work("abandoned", nil)
		q.publishKeys("ready")
		due := time.Now().Add(delay)
		_, err := q.c.Publish(q.ctx, "jobs", client.Record{Key: []byte("later"), Value: []byte("later"), DeliverAt: due})
		require.NoError(t, err)
		alter(client.TopicChange{Retention: new(retention)})

		time.Sleep(time.Until(due) + retention/2)
		require.True(t, beginsAt(1)(), "only the records before the job are removed")
		q.work("work", []string{"later"})
		q.await("the retention ends the job in the other queue", beginsAt(2))
	})
}
