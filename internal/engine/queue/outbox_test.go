package queue

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/internal/engine/consume/consumetest"
	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/attr"
	"github.com/trunkline/trunkline/protocol/wire"
)

func TestOutputsArriveOnce(t *testing.T) {
	p := &fakePublisher{topics: map[string]*consumetest.Partition{"dead": consumetest.New(), "receipts": consumetest.New()}, lostReplies: 1}
	c := newCluster(t, 1, func(cfg *Config) { cfg.Publisher = p })
	c.publish(0, text("k", "a", attr.ReceiptTo, "receipts", "mine", "1"), text("", "b"), text("", "c", attr.ReceiptTo, "not a name"),
		text("", "d", attr.ReceiptTo, "receipts"))
	w := c.worker(10, &wire.Policy{DeadLetterTo: "dead", MaxAttempts: 1})
	jobs := w.next(4)
	w.settle(wire.VerdictReject, wire.NoMillis, "no such number", jobs[0])
	w.settle(wire.VerdictNack, wire.NoMillis, "no answer", jobs[1])
	w.settle(wire.VerdictAck, wire.NoMillis, "", jobs[2], jobs[3])

	// The leader changes while an answer is outstanding.
	require.Eventually(t, func() bool { return len(p.records(t, "dead")) > 0 }, 3*time.Second, time.Millisecond)
	c.partitions[0].Lose()
	c.partitions[0].Lead()
	c.m.BecameLeader(protocol.TopicPartition{Topic: topic})

	done := func() bool { cur, _ := c.partitions[0].Cursor("work"); return cur.Offset == 4 }
	require.Eventually(t, done, 5*time.Second, time.Millisecond, "a message is final once its outputs have arrived")
	letters := p.records(t, "dead")
	for n, l := range letters {
		id := fmt.Sprint("t7-p0-o", n)
		require.Equal(t, []string{id, id, "work"}, []string{l[attr.MessageID], l[attr.FirstID], l[attr.FailedIn]})
		require.NotEmpty(t, l[attr.OutcomeAt])
		for _, key := range []string{attr.MessageID, attr.FirstID, attr.FailedIn, attr.OutcomeAt} {
			delete(l, key)
		}
	}
	require.Equal(t, []map[string]string{
		{"": "a", "mine": "1", attr.OriginTopic: "jobs", attr.OriginTopicID: "7", attr.OriginPartition: "0", attr.OriginOffset: "0", attr.Subscription: "work",
			attr.Outcome: "rejected", attr.Attempts: "1", attr.Reason: "no such number", attr.OriginReceiptTo: "receipts"},
		{"": "b", attr.OriginTopic: "jobs", attr.OriginTopicID: "7", attr.OriginPartition: "0", attr.OriginOffset: "1", attr.Subscription: "work",
			attr.Outcome: "exhausted", attr.Attempts: "1", attr.Reason: "no answer"},
	}, letters)
	receipts := p.records(t, "receipts")
	require.Len(t, receipts, 2)
	outcomes := map[string]string{}
	for _, r := range receipts {
		require.Empty(t, r[""])
		outcomes[r[attr.OriginOffset]] = r[attr.Outcome]
	}
	require.Equal(t, map[string]string{"0": "rejected", "3": "done"}, outcomes)
}

// TestDroppedReceiptsAreReported checks that dropped receipts are logged, with a rate limit, because nothing else
// explains their absence.
func TestDroppedReceiptsAreReported(t *testing.T) {
	var reports []string
	var log strings.Builder
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, func(cfg *Config) {
			cfg.Publisher = &fakePublisher{topics: map[string]*consumetest.Partition{"closed": consumetest.New()}}
			cfg.Authorize = func(r PublishRequest) (Quota, error) {
				return Quota{}, map[string]error{"closed": ErrReservedTopic}[r.To]
			}
			cfg.OnReceiptsDropped = func(_ protocol.TopicPartition, subscription string, n int, why string) {
				require.Equal(t, 1, n)
				reports = append(reports, subscription+": "+why)
			}
			cfg.Log = slog.New(slog.NewTextHandler(&log, nil))
		})
		w := c.worker(2, nil)
		for _, to := range []string{"closed", "not a name"} {
			c.publish(0, text("", "a", attr.ReceiptTo, to))
			w.settle(wire.VerdictAck, wire.NoMillis, "", w.next(1)...)
			synctest.Wait()
		}
	})
	require.Equal(t, 1, strings.Count(log.String(), "receipts are dropped"))
	require.Contains(t, log.String(), "to=closed")
	require.Equal(t, []string{`work: topic "closed": it is reserved`, `work: topic "not a name": it does not exist`}, reports)
}

// TestOutputsKeepKeyOrder checks that a message unblocks its key when it ends, and not again when its outputs arrive.
func TestOutputsKeepKeyOrder(t *testing.T) {
	p := &fakePublisher{topics: map[string]*consumetest.Partition{"receipts": consumetest.New()}}
	c := newCluster(t, 1, func(cfg *Config) { cfg.Publisher = p })
	c.publish(0, text("k", "a", attr.ReceiptTo, "receipts"), text("k", "b", attr.ReceiptTo, "receipts"), text("k", "c"))
	w := c.worker(3, &wire.Policy{Ordered: true})
	ended := func(n uint64) {
		require.Eventually(t, func() bool { cur, _ := c.partitions[0].Cursor("work"); return uint64(cur.Offset) == n }, 5*time.Second, time.Millisecond)
	}
	for n, value := range []string{"a", "b", "c"} {
		j := w.next(1)
		require.Equal(t, value, j[0].value)
		ended(uint64(n)) // the outputs of earlier messages have arrived
		w.expectNone(30 * time.Millisecond)
		w.settle(wire.VerdictAck, wire.NoMillis, "", j[0])
	}
	ended(3)
}

// contextCheckingPublisher is a Publisher that records whether it was called without a context.
type contextCheckingPublisher struct {
	*fakePublisher
	lost atomic.Bool
}

func (l *contextCheckingPublisher) Open(ctx context.Context, _ protocol.TopicPartition, _ protocol.ProducerID, _ protocol.ProducerEpoch) (protocol.Sequence, error) {
	l.lost.CompareAndSwap(false, ctx == nil)
	return 0, errors.New("the partition has no leader")
}

// TestPublishAfterLeadershipEnds covers a queue that closes before its publishing goroutine starts.
func TestPublishAfterLeadershipEnds(t *testing.T) {
	p := consumetest.New()
	step := state.Step{Number: 1, Changes: []state.Change{{Kind: state.BeginPublish, Batch: state.OutboxBatch{Kind: state.Receipt, Offsets: []protocol.Offset{0}}}}}
	for _, o := range []state.Op{state.QueueOpen("work", 0, nil), state.QueueStep("work", &step)} {
		_, err := p.Do(t.Context(), o)
		require.NoError(t, err)
	}
	l := &contextCheckingPublisher{}
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	for range 100 {
		m := New(Config{Publisher: l, Partition: noPartition, TopicName: jobsTopic})
		_, lost, _ := p.Leading()
		q := &queue{m: m, s: &subscription{m: m, key: subscriptionKey{topic, "work"}, queues: map[protocol.Partition]*queue{}}, p: p, lost: lost, cache: batchCache{p: p}}
		require.True(t, q.load())
		q.startPublish()
		q.outboxes.cancel()
		q.close()
		m.Close()
	}
	require.False(t, l.lost.Load())
}

// leaderlessPublisher is a Publisher for which one topic has no leader.
type leaderlessPublisher struct {
	*fakePublisher
	topic string
}

func (d leaderlessPublisher) Open(ctx context.Context, to protocol.TopicPartition, id protocol.ProducerID, epoch protocol.ProducerEpoch) (protocol.Sequence, error) {
	if to.Topic == protocol.TopicID(len(d.topic)) {
		<-ctx.Done()
		return 0, ctx.Err()
	}
	return d.fakePublisher.Open(ctx, to, id, epoch)
}

// TestLeaderlessTopicBlocksNoOtherOutbox checks that dead letters for a topic without a leader delay no receipts.
func TestLeaderlessTopicBlocksNoOtherOutbox(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := &fakePublisher{topics: map[string]*consumetest.Partition{"dead": consumetest.New(), "receipts": consumetest.New()}}
		c := newCluster(t, 1, func(cfg *Config) { cfg.Publisher = leaderlessPublisher{p, "dead"} })
		c.publish(0, text("", "a"), text("", "b", attr.ReceiptTo, "receipts"))
		w := c.worker(2, &wire.Policy{DeadLetterTo: "dead"})
		jobs := w.next(2)
		w.settle(wire.VerdictReject, wire.NoMillis, "", jobs[0])
		w.settle(wire.VerdictAck, wire.NoMillis, "", jobs[1])
		time.Sleep(time.Minute)
		require.Len(t, p.records(t, "receipts"), 1)
		c.m.Close()
	})
}

// TestBlockedOutboxesDelayNoOthers holds however many outboxes are blocked.
func TestBlockedOutboxesDelayNoOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, p := smallPublisher(t)
		c.publish(0, text("", "a"), text("", "b"), text("", "c"), text("", "d"))
		w := c.worker(4, nil)
		for n, j := range w.next(4) {
			w.settle(wire.VerdictForward, wire.NoMillis, []string{"gone/0", "gone/1", "lost", "further"}[n], j)
		}
		time.Sleep(time.Minute)
		require.Len(t, p.records(t, "further"), 1)
	})
}

// TestOutputsDecodeTheirBatchOnce lets another reader evict the batch after each record, as the event loop does while it
// cancels or expires messages further on in the log.
func TestOutputsDecodeTheirBatchOnce(t *testing.T) {
	c, q, _ := newManualQueue(t)
	q.cache.use(reservation{}, nil) // An evicted batch must not return from the shared ones.
	c.m.cfg.TopicName = func(protocol.TopicID) string {
		q.cache.clear()
		return "jobs"
	}
	c.publish(0, text("a", "a"), text("b", "b"), text("c", "c"))
	c.publish(0, text("d", "d"), text("e", "e"))
	decoded := func(offsets ...protocol.Offset) int64 {
		before := q.cache.bytesRead.Load()
		_, n, err := q.buildBatch(producer{id: 1}, &state.OutboxBatch{Kind: state.Receipt}, q.outboxEntries(offsets), maxOutboxBytes)
		require.NoError(t, err)
		require.Len(t, offsets, n)
		return q.cache.bytesRead.Load() - before
	}
	require.Equal(t, decoded(0, 3), decoded(0, 1, 2, 3, 4))
}
