package queue

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/internal/budget"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/attr"
	"github.com/trunkline/trunkline/protocol/batch"
	"github.com/trunkline/trunkline/protocol/wire"
)

// ensure creates a subscription without workers, and returns its queue.
func (c *cluster) ensure(name string, policy *wire.Policy) *queue {
	tp := protocol.TopicPartition{Topic: topic}
	require.NoError(c.t, c.m.Ensure(c.t.Context(), tp, name, wire.From{Kind: wire.FromEarliest}, policy))
	synctest.Wait()
	return c.m.queue(tp, name)
}

func TestIdleQueuesDoNotReadWhatDoesNotConcernThem(t *testing.T) {
	for name, policy := range map[string]func(int) *wire.Policy{
		"without workers": func(int) *wire.Policy { return &wire.Policy{} },
		"with patterns":   func(i int) *wire.Policy { return &wire.Policy{KeyPattern: fmt.Sprint("link/", i)} },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(t, 1, failOnErrorLog(t))
				var queues []*queue
				for i := range 50 {
					queues = append(queues, c.ensure(fmt.Sprint("idle-", i), policy(i)))
				}
				value := string(make([]byte, 1000))
				const records = 1000
				for range records {
					c.publish(0, text("other", value))
					time.Sleep(5 * time.Millisecond)
				}
				time.Sleep(3 * passDelay * time.Millisecond)
				synctest.Wait()
				var decoded int64
				for _, q := range queues {
					decoded += q.cache.bytesRead.Load()
					require.EqualValues(t, records, q.index.position.Load())
				}
				require.Less(t, decoded, int64(2*records*len(value)), "all queues together read the log at most about once")
			})
		})
	}
}

// TestAWorkerGetsWhatCameWhileTheQueueWasIdle also has records that an idle queue must examine.
func TestAWorkerGetsWhatCameWhileTheQueueWasIdle(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, failOnErrorLog(t))
		c.ensure("work", &wire.Policy{})
		var want []string
		for i := range 100 {
			want = append(want, fmt.Sprint(i))
			c.publish(0, text("", want[i]))
			if i == 50 {
				c.publish(0, text("", "later", attr.DeliverAt, after(time.Hour)), text("", "expired", attr.ExpiresAt, after(time.Second)))
			}
			time.Sleep(100 * time.Millisecond)
		}
		w := c.worker(200, nil)
		got := w.next(len(want))
		require.Equal(t, want, values(got))
		w.settle(wire.VerdictAck, 0, "", got...)
		w.expectNone(59 * time.Minute)
		time.Sleep(time.Minute)
		require.Equal(t, []string{"later"}, values(w.next(1)))
	})
}

func TestDecodedBatchesStayWithinTheBudget(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		pool := budget.NewPool("job_records", "bytes", 1<<20)
		c := newCluster(t, 1, failOnErrorLog(t), func(cfg *Config) { cfg.Budgets.JobRecords = pool })
		const records = 20_000 // Decoded, they take several times the budget.
		c.publish(0, slices.Repeat([]batch.Record{text("", "x")}, records)...)
		w := c.worker(records, nil)
		require.Len(t, w.next(records), records)
		synctest.Wait()
		q := c.m.queue(protocol.TopicPartition{Topic: topic}, "work")
		require.LessOrEqual(t, q.cache.bytes, pool.Limit())
	})
}
