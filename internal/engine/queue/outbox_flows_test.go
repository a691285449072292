package queue

import (
	"context"
	"fmt"
	"strconv"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/internal/budget"
	"github.com/trunkline/trunkline/internal/engine/consume/consumetest"
	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/attr"
	"github.com/trunkline/trunkline/protocol/batch"
	"github.com/trunkline/trunkline/protocol/wire"
)

// smallPool is the number of messages that fit into each pool of a smallBroker.
const smallPool = 500

// smallBroker returns a cluster whose topic "receipts" fails with an error until it has room, and whose topic "other"
// works. It checks that the queues return all their memory.
func smallBroker(t *testing.T, refusal error) (*cluster, fullPublisher) {
	topics := map[string]*consumetest.Partition{"other": consumetest.New(), "receipts": consumetest.New()}
	p := fullPublisher{&fakePublisher{topics: topics}, refusal, new(atomic.Bool)}
	pool := func() *budget.Pool {
		p := budget.NewPool("", "", smallPool*itemBytes)
		t.Cleanup(func() { require.Zero(t, p.Usage().Used) })
		return p
	}
	pools := budget.Set{OpenJobs: pool(), PendingOutputs: pool(), JobRecords: pool()}
	return newCluster(t, 1, failOnErrorLog(t), func(cfg *Config) { cfg.Publisher, cfg.Budgets = p, pools }), p
}

// settleAll settles messages until no more come.
func (w *worker) settleAll(v wire.Verdict) (all []job) {
	for w.read(5*time.Second, func() bool { return len(w.got) > 0 }) == nil {
		jobs := w.next(len(w.got))
		w.settle(v, wire.NoMillis, "", jobs...)
		all = append(all, jobs...)
	}
	return all
}

func (p fullPublisher) count(topic string) int {
	_, end := p.topics[topic].Bounds()
	return int(end)
}

func TestStuckReceiptsDeferOnlyTheirOwnJobs(t *testing.T) {
	const messages, keys = 3000, 700
	for n := range 8 {
		ordered, failover, refusal := n&1 != 0, n&2 != 0, []error{state.ErrFull, context.DeadlineExceeded}[n/4]
		t.Run(fmt.Sprintf("ordered=%v failover=%v full=%v", ordered, failover, n < 4), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c, p := smallBroker(t, refusal)
				c.publishEach(messages, func(i int) batch.Record { return text(strconv.Itoa(i%keys), "", attr.ReceiptTo, "receipts") })
				w := c.worker(20, &wire.Policy{Ordered: ordered})
				done := w.settleAll(wire.VerdictAck)
				require.Less(t, len(done), smallPool/2)
				require.Less(t, c.loaded(), smallPool/2)

				for _, to := range []string{"receipts", "other"} {
					c.publishMany(1000, text("", "", attr.ReceiptTo, to, attr.DeliverAt, after(time.Hour), attr.ExpiresAt, after(time.Second)))
				}
				c.publishMany(1000, text("", "", attr.ReceiptTo, "other"))
				require.Len(t, w.settleAll(wire.VerdictAck), 1000)
				require.Equal(t, 2000, p.count("other"))
				require.Less(t, c.loaded(), smallPool/2)

				if failover {
					c.elect()
					w = c.worker(20, nil)
				}
				p.room.Store(true)
				done = append(done, w.settleAll(wire.VerdictAck)...)
				require.Equal(t, messages, len(done))
				require.Equal(t, messages+1000, p.count("receipts"))
				var rounds [keys]protocol.Offset
				for _, j := range done {
					require.True(t, !ordered || rounds[j.offset%keys] == j.offset/keys, "offset %d is out of order", j.offset)
					rounds[j.offset%keys]++
				}
				require.Zero(t, c.cfg.Budgets.OpenJobs.Usage().Used+c.cfg.Budgets.PendingOutputs.Usage().Used)
			})
		})
	}
}

func TestStuckDeadLettersHoldAShareOfTheirPool(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, p := smallBroker(t, state.ErrFull)
		c.publishMany(1000, text("", ""))
		w := c.worker(20, &wire.Policy{DeadLetterTo: "receipts"})
		require.Less(t, len(w.settleAll(wire.VerdictReject)), smallPool/2)
		status, _ := c.m.Status(firstPartition, "work")
		require.Contains(t, status.Blocked, "pending_outputs")
		p.room.Store(true)
		w.settleAll(wire.VerdictReject)
		require.Equal(t, 1000, p.count("receipts"))
	})
}

func TestLeasesHoldAShareOfTheirPool(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, _ := smallBroker(t, nil)
		c.publishMany(1000, text("", ""))
		w := c.worker(1000, nil)
		require.Error(t, w.read(time.Second, func() bool { return len(w.got) > smallPool/2 }))
		require.Less(t, c.loaded(), smallPool*3/4)
		require.Len(t, w.settleAll(wire.VerdictAck), 1000)
	})
}

func TestEvictionEndsRunningJobsAndPassesStuckReceipts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, p := smallBroker(t, state.ErrFull)
		c.publish(0, text("", "", attr.ReceiptTo, "other"))
		w := c.worker(1, nil)
		running := w.next(1)
		c.publishMany(1000, text("", "", attr.ReceiptTo, "receipts"))
		c.publish(0, text("", "", attr.ReceiptTo, "other"))
		begun := time.Now()
		require.Zero(t, c.m.Release(firstPartition, 1002, 0))
		require.True(t, c.m.Evict(t.Context(), firstPartition, 1002))
		require.Less(t, time.Since(begun), 2*shortEvictionGrace)
		require.Equal(t, 2, p.count("other"))
		require.Equal(t, "expired", p.records(t, "other")[0][attr.Outcome])
		w.settle(wire.VerdictAck, wire.NoMillis, "", running...)
		require.Len(t, w.stale, 1)
	})
}

func TestRetentionPassesOnlyStuckReceipts(t *testing.T) {
	for _, bySize := range []bool{false, true} {
		t.Run(fmt.Sprintf("bySize=%v", bySize), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c, p := smallBroker(t, state.ErrFull)
				c.worker(0, nil)
				c.publishMany(1000, text("", "", attr.ReceiptTo, "receipts"))
				c.publishMany(1000, text("", "", attr.ReceiptTo, "other"))
				retainFor := func(seconds int) {
					for range seconds {
						c.m.Release(firstPartition, 2000, 0)
						time.Sleep(time.Second)
					}
				}
				if retainFor(1); bySize {
					require.True(t, c.m.Evict(t.Context(), firstPartition, 2000))
				} else {
					retainFor(60)
				}
				require.Equal(t, 1000, p.count("other"))
				p.room.Store(true)
				retainFor(60)
				require.Equal(t, 1000, p.count("receipts"))
			})
		})
	}
}
