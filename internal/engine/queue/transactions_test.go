package queue

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/internal/engine/consume/consumetest"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/attr"
	"github.com/trunkline/trunkline/protocol/wire"
)

// withOutputs runs f in simulated time, on one partition whose dead letters and receipts go to out.
func withOutputs(t *testing.T, f func(t *testing.T, c *cluster, p *consumetest.Partition, out *fakePublisher)) {
	synctest.Test(t, func(t *testing.T) {
		out := &fakePublisher{topics: map[string]*consumetest.Partition{"dead": consumetest.New(), "receipts": consumetest.New()}}
		c := newCluster(t, 1, failOnErrorLog(t), func(cfg *Config) { cfg.Publisher = out })
		f(t, c, c.partitions[0], out)
	})
}

func ackOf(j job) wire.TransactionPart {
	return wire.TransactionPart{Jobs: []wire.JobAck{{Subscription: "work", Offset: j.offset, Lease: j.lease}}}
}

func floorOf(p *consumetest.Partition) protocol.Offset {
	synctest.Wait()
	cur, _ := p.Cursor("work")
	return cur.Offset
}

func TestAbortedMessagesBecomeFinal(t *testing.T) {
	withOutputs(t, func(t *testing.T, c *cluster, p *consumetest.Partition, out *fakePublisher) {
		w := c.worker(1, &wire.Policy{DeadLetterTo: "dead"})
		synctest.Wait() // the first offset is pregranted, and the second is not
		require.NoError(t, p.Begin(10, wire.TransactionPart{}, text("", "x", attr.ReceiptTo, "receipts"), text("", "y")))
		c.publish(0, text("", "a"))
		w.expectNone(time.Minute)
		require.NoError(t, p.Finish(10, false))
		jobs := w.next(1)
		require.Equal(t, []string{"a"}, values(jobs))
		w.settle(wire.VerdictAck, wire.NoMillis, "", jobs...)

		require.NoError(t, p.Begin(11, wire.TransactionPart{}, text("", "z")))
		require.NoError(t, p.Finish(11, false))
		require.EqualValues(t, 4, floorOf(p))
		require.Empty(t, out.records(t, "dead"))
		require.Empty(t, out.records(t, "receipts"))
	})
}

func TestCommittedJobEndsAsDone(t *testing.T) {
	for name, meanwhile := range map[string]func(*cluster, *worker, job){
		"nothing":  func(*cluster, *worker, job) {},
		"expiry":   func(_ *cluster, w *worker, _ job) { w.expectNone(time.Hour) },
		"failover": func(c *cluster, _ *worker, _ job) { c.elect() },
		"leaving":  func(_ *cluster, w *worker, _ job) { w.Leave() },
		"verdict": func(c *cluster, w *worker, j job) {
			w.settle(wire.VerdictReject, wire.NoMillis, "no", j)
			require.Equal(c.t, protocol.CodeUnavailable, w.stale[0].Code)
		},
	} {
		t.Run(name, func(t *testing.T) {
			withOutputs(t, func(t *testing.T, c *cluster, p *consumetest.Partition, out *fakePublisher) {
				c.publish(0, text("", "a", attr.ReceiptTo, "receipts"))
				w := c.worker(5, &wire.Policy{DeadLetterTo: "dead", MaxAttempts: 1})
				j := w.next(1)[0]
				require.NoError(t, p.Begin(10, ackOf(j)))
				meanwhile(c, w, j)
				require.Zero(t, floorOf(p))
				require.NoError(t, p.Finish(10, true))
				require.EqualValues(t, 1, floorOf(p))
				require.Empty(t, out.records(t, "dead"))
				receipts := out.records(t, "receipts")
				require.Len(t, receipts, 1)
				require.Equal(t, "done", receipts[0][attr.Outcome])
			})
		})
	}
}

func TestJobExpiresAfterAbort(t *testing.T) {
	withOutputs(t, func(t *testing.T, c *cluster, p *consumetest.Partition, _ *fakePublisher) {
		c.publish(0, text("", "a"))
		w := c.worker(5, nil)
		require.NoError(t, p.Begin(10, ackOf(w.next(1)[0])))
		w.expectNone(time.Hour)
		require.NoError(t, p.Finish(10, false))
		require.EqualValues(t, 2, w.next(1)[0].attempt)
	})
}

// TestVerdictLosesRaceWithTransaction checks that nothing which depends on the verdict takes effect: neither the dead
// letter nor the delivery of the key's next message.
func TestVerdictLosesRaceWithTransaction(t *testing.T) {
	withOutputs(t, func(t *testing.T, c *cluster, p *consumetest.Partition, out *fakePublisher) {
		c.publish(0, text("k", "a"), text("k", "b"))
		w := c.worker(5, &wire.Policy{DeadLetterTo: "dead", Ordered: true})
		j := w.next(1)[0]
		p.Delay(func() time.Duration { return 10 * time.Millisecond })
		require.NoError(t, w.Settle(t.Context(), &wire.Settle{Commit: true, Items: []wire.Settlement{
			{From: j.offset, Count: 1, Lease: j.lease, Verdict: wire.VerdictReject},
		}}))
		synctest.Wait()
		require.NoError(t, p.Begin(10, ackOf(j)))
		w.expectNone(time.Minute)
		require.NoError(t, p.Finish(10, true))
		next := w.next(1)[0]
		require.Equal(t, "b", next.value)
		require.EqualValues(t, 1, next.attempt)
		require.Empty(t, out.records(t, "dead"))
	})
}
