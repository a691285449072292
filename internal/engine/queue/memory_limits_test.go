package queue

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/attr"
	"github.com/trunkline/trunkline/protocol/batch"
	"github.com/trunkline/trunkline/protocol/wire"
)

// TestWorkersThatLeftAreForgotten, also while no message comes.
func TestWorkersThatLeftAreForgotten(t *testing.T) {
	c := newCluster(t, 1)
	s := c.worker(1, &wire.Policy{Ordered: true}).s
	for range 20 {
		c.worker(1, nil).Close()
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	require.Len(t, s.waiters, 1)
}

// TestExpiredMessagesAreForgotten wherever they waited, though no worker ever looks there.
func TestExpiredMessagesAreForgotten(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1)
		c.publish(0, text("parked", "a"), text("held", "b"))
		w := c.worker(2, &wire.Policy{Ordered: true, LeaseMillis: 3_600_000})
		w.leaving = true
		w.settle(wire.VerdictPark, wire.NoMillis, "parked", w.next(2)[0])
		const rounds, each = 20, 500
		for range rounds {
			for _, key := range []string{"parked", "held", ""} {
				c.publish(0, slices.Repeat([]batch.Record{text(key, "", attr.ExpiresAt, after(time.Second))}, each)...)
			}
			c.publish(0, slices.Repeat([]batch.Record{text("", "", attr.ExpiresAt, after(time.Second), attr.DeliverAt, after(time.Hour))}, each)...)
			time.Sleep(3 * time.Second)
		}
		synctest.Wait()
		q := c.m.queue(protocol.TopicPartition{Topic: topic}, "work")
		for _, kept := range []int{len(q.ready.byPriority[attr.DefaultPriority]), len(q.ready.parked["parked"].items), len(q.ready.keys["held"].blocked), len(q.timers)} {
			require.Less(t, kept, rounds*each/4)
		}
	})
}

// TestBatchCacheCountsUncompressedBytes also checks that the requested batch stays cached, because more of its messages
// are about to be delivered.
func TestBatchCacheCountsUncompressedBytes(t *testing.T) {
	c := newCluster(t, 1)
	for range 8 {
		c.publishAs(batch.Zstd, 0, text("", string(make([]byte, maxCachedBytes))))
	}
	r := batchCache{p: c.partitions[0]}
	for _, o := range []protocol.Offset{3, 7, 0} {
		p, err := r.get(o)
		require.NoError(t, err)
		require.Equal(t, o, p.header.BaseOffset)
		require.Len(t, r.batches, 1)
		require.True(t, r.batches[0] == p)
	}
}
