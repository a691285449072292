package queue

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/internal/budget"
	"github.com/trunkline/trunkline/internal/engine/consume/consumetest"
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

func TestFollowerIndexesAJobOfAnEarlierPattern(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, p := receiptCluster(t)
		c.publish(0, text("a", "code", attr.ExpiresAt, after(time.Minute), attr.ReceiptTo, "receipts"))
		w := c.worker(1, &wire.Policy{})
		w.settle(wire.VerdictNack, 3_600_000, "", w.next(1)...)
		c.worker(0, &wire.Policy{KeyPattern: "b"})
		time.Sleep(time.Second)
		c.m.Close()
		c.partitions[0].Lose()
		c.m = New(c.cfg) // a restarted follower
		t.Cleanup(c.m.Close)
		c.m.Follow(firstPartition)
		time.Sleep(3 * time.Second)
		c.partitions[0].Lead()
		c.m.BecameLeader(firstPartition)
		time.Sleep(10 * time.Minute)
		require.Len(t, p.records(t, "receipts"), 1, "the job has expired")
	})
}

// slowBacklog takes a second to read from below an offset.
type slowBacklog struct {
	*consumetest.Partition
	below protocol.Offset
}

func (p slowBacklog) Read(from protocol.Offset, most int, dst []byte) ([]byte, error) {
	if from < p.below {
		time.Sleep(time.Second)
	}
	return p.Partition.Read(from, most, dst)
}

func TestABacklogDelaysNoOtherQueue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const backlog = 10
		p := slowBacklog{below: backlog}
		c := newCluster(t, 1, func(cfg *Config) {
			cfg.Partition = func(protocol.TopicPartition) (Partition, bool) { return p, p.Partition != nil }
			cfg.ResolveOffset = func(_ Partition, from wire.From) (protocol.Offset, error) {
				return map[wire.FromKind]protocol.Offset{wire.FromLatest: backlog}[from.Kind], nil
			}
		})
		p.Partition = c.partitions[0]
		for range backlog {
			c.publish(0, text("other", string(make([]byte, readBytes))))
		}
		c.ensure("old", &wire.Policy{})
		require.NoError(t, c.m.Ensure(t.Context(), firstPartition, "work", wire.From{Kind: wire.FromLatest}, &wire.Policy{KeyPattern: "a"}))
		w, began := c.worker(10, nil), time.Now()
		synctest.Wait()
		c.publish(0, text("a", "urgent"))
		require.Equal(t, []string{"urgent"}, values(w.next(1)))
		require.Zero(t, time.Since(began))
	})
}

func TestFilteredQueueNoticesTheFirstTransaction(t *testing.T) {
	withOutputs(t, func(t *testing.T, c *cluster, p *consumetest.Partition, _ *fakePublisher) {
		c.publish(0, text("a", "1"), text("a", "2"))
		w := c.worker(2, &wire.Policy{KeyPattern: "a", Ordered: true})
		first := w.next(1)[0]
		time.Sleep(2 * passDelay * time.Millisecond)
		began := time.Now()
		require.NoError(t, p.Begin(10, ackOf(first)))
		require.NoError(t, p.Finish(10, true))
		require.Equal(t, []string{"2"}, values(w.next(1)))
		require.Zero(t, time.Since(began))
	})
}
