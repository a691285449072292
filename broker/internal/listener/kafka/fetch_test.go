package kafka

import (
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus/testutil"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline/trunkline/internal/budget"
	"github.com/trunkline/trunkline/internal/engine/consume/consumetest"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
	"github.com/trunkline/trunkline/protocol/wire"
)

func TestFetchWaitsForMinBytes(t *testing.T) {
	simulate(t, func(t *testing.T) {
		w := newWorld(t, nil)
		consumer, producer, begun := w.dial(), w.dial(), time.Now()
		req := w.fetchRequest(0, 0, 0)
		require.Empty(t, fetchedBy(roundTrip[kmsg.Response](consumer, req))[0].RecordBatches)
		require.Equal(t, 5*time.Second, time.Since(begun))

		req.MinBytes = 2500
		consumer.send(req)
		for _, partition := range []int32{2, 0, 2} {
			time.Sleep(time.Second)
			require.Zero(t, w.server.cfg.Budgets().Deliveries.Usage().Used, "a waiting fetch holds no records")
			w.mustProduce(producer, partition, valueBatch(strings.Repeat("v", 1000)))
		}
		require.Equal(t, []int{1, 0, 2}, countFetched(t, consumer.receive(req)))
		require.Equal(t, 8*time.Second, time.Since(begun))

		req.MinBytes = 1 << 20
		require.Equal(t, []int{1, 0, 2}, countFetched(t, roundTrip[kmsg.Response](consumer, req)))
		require.Equal(t, 13*time.Second, time.Since(begun))
	})
}

func countFetched(t *testing.T, resp kmsg.Response) (counts []int) {
	for _, p := range fetchedBy(resp) {
		records, _ := decodeFetched(t, p, 0)
		counts = append(counts, len(records))
	}
	return counts
}

func TestFetchLimits(t *testing.T) {
	w := newWorld(t, nil)
	c, b := w.dial(), valueBatch(strings.Repeat("v", 1000))
	for i := range int32(6) {
		w.mustProduce(c, 1+i%2, b)
	}
	size := int32(len(b))
	for _, tc := range []struct {
		total, each int32
		want        []int
	}{
		{1 << 20, 1 << 20, []int{0, 3, 3}},
		{1 << 20, 2 * size, []int{0, 2, 2}},
		{1 << 20, 2*size - 1, []int{0, 1, 1}},
		{4 * size, 1 << 20, []int{0, 3, 1}},
		{1 << 20, 1, []int{0, 1, 0}}, // the first batch is returned however large it is
		{0, 0, []int{0, 1, 0}},
	} {
		req := w.fetchRequest(0, 0, 0)
		req.MaxBytes = tc.total
		for i := range req.Topics[0].Partitions {
			req.Topics[0].Partitions[i].PartitionMaxBytes = tc.each
		}
		require.Equal(t, tc.want, countFetched(t, roundTrip[kmsg.Response](c, req)), "%+v", tc)
	}
}

func TestFetchSharesScarceMemory(t *testing.T) {
	simulate(t, func(t *testing.T) {
		w := newWorld(t, nil)
		c, req, memory := w.dial(), w.fetchRequest(0, 0), w.server.cfg.Budgets().Deliveries
		w.replica(0).Fill(2, 1, fetchChunkBytes*2/3)
		w.replica(1).Fill(2, 1, fetchChunkBytes*2/3)
		c.send(req)
		synctest.Wait()
		require.Greater(t, memory.Usage().Used, 2*fetchChunkBytes, "a response counts until the client has read it")
		require.Equal(t, []int{2, 2}, countFetched(t, c.receive(req)))
		synctest.Wait()
		require.Zero(t, memory.Usage().Used)

		memory.ForceAcquire(budget.Reserved, memory.Limit()/16*15-4*fetchChunkBytes)
		for served := [2]int{}; served[0] == 0 || served[1] == 0; { // neither partition starves
			counts := countFetched(t, roundTrip[kmsg.Response](c, req))
			require.Equal(t, 1, counts[0]+counts[1])
			served[counts[1]]++
		}
		memory.ForceAcquire(budget.Reserved, 4*fetchChunkBytes)
		require.Equal(t, []int{0, 0}, countFetched(t, roundTrip[kmsg.Response](c, req)))
	})
}

func TestALargeBatchNeedsMemoryBeforeItIsConverted(t *testing.T) {
	simulate(t, func(t *testing.T) {
		w := newWorld(t, nil)
		c, req, memory := w.dial(), w.fetchRequest(0), w.server.cfg.Budgets().Deliveries
		w.replica(0).Fill(1, 1, 3*fetchChunkBytes)
		memory.ForceAcquire(budget.Reserved, memory.Limit()/16*15-2*fetchChunkBytes)
		require.Equal(t, []int{0}, countFetched(t, roundTrip[kmsg.Response](c, req)))
		memory.Release(budget.Reserved, 2*fetchChunkBytes)
		require.Equal(t, []int{1}, countFetched(t, roundTrip[kmsg.Response](c, req)))
		synctest.Wait()
		require.Equal(t, memory.Limit()/16*15-4*fetchChunkBytes, memory.Usage().Used)
	})
}

func TestFetchRefusals(t *testing.T) {
	w := newWorld(t, nil)
	c, part := w.dial(), w.replica(0)
	part.Fill(4, 1, 10)
	part.SetStart(1)
	part.Corrupt(3)
	part.Lose()
	part.Lead()
	for _, tc := range []struct {
		offset int64
		epoch  int32
		want   error
	}{
		{1, 2, nil}, // the batches before the damage are returned
		{3, 2, kerr.CorruptMessage},
		{-1, -1, kerr.OffsetOutOfRange}, {0, -1, kerr.OffsetOutOfRange}, {5, -1, kerr.OffsetOutOfRange},
		{1, 1, kerr.FencedLeaderEpoch}, {1, 3, kerr.UnknownLeaderEpoch},
	} {
		req := w.fetchRequest(tc.offset, 0)
		req.Topics[0].Partitions[0].CurrentLeaderEpoch = tc.epoch
		w.Leaders.Observe(wire.Leader{Topic: 1, Leader: 1, Epoch: 2})
		requireKafkaError(t, tc.want, fetchedBy(roundTrip[kmsg.Response](c, req))[0].ErrorCode, "%+v", tc)
	}
	req := w.fetchRequest(1)
	req.SessionID, req.SessionEpoch = 5, 1
	requireKafkaError(t, kerr.FetchSessionIDNotFound, roundTrip[*kmsg.FetchResponse](c, req).ErrorCode)
}

// TestADeposedLeaderReportsNoEnd covers a leader that does not know yet that another has appended more records.
func TestADeposedLeaderReportsNoEnd(t *testing.T) {
	simulate(t, func(t *testing.T) {
		w := newWorld(t, nil)
		c := w.dial()
		w.replica(0).Deposed.Store(true)
		requireKafkaError(t, kerr.NotLeaderForPartition, fetchedBy(roundTrip[kmsg.Response](c, w.fetchRequest(1)))[0].ErrorCode)
		requireKafkaError(t, kerr.NotLeaderForPartition, listOffsetOf(c, latestTimestamp).ErrorCode)
		requireKafkaError(t, kerr.NotLeaderForPartition, epochEndOf(c, -1, 1).ErrorCode)
		requireKafkaError(t, kerr.NotLeaderForPartition, deleteRecordsBefore(c, 1).ErrorCode)
	})
}

func TestFetchReadsCompactedTopics(t *testing.T) {
	w := newWorld(t, nil)
	w.configureTopic(wire.TopicConfig{Compacted: true})
	c, part := w.dial(), w.replica(0)
	for _, key := range []string{"a", "b", "a", "c", "c"} {
		part.Write(batch.Record{Key: []byte(key), Value: []byte("native")})
	}
	part.SetStart(5)
	w.mustProduce(c, 0, kafkaBatch(noProducer, kmsg.Record{Key: []byte("c")}))
	for _, maxBytes := range []int32{1, 1 << 20} {
		var offsets []protocol.Offset
		for next := int64(0); next < 6; {
			req := w.fetchRequest(next)
			req.Topics[0].Partitions[0].PartitionMaxBytes = maxBytes
			records, after := decodeFetched(t, fetchedBy(roundTrip[kmsg.Response](c, req))[0], next)
			require.Greater(t, after, next)
			next = after
			for _, r := range records {
				offsets = append(offsets, protocol.Offset(r.Offset))
			}
		}
		require.Equal(t, []protocol.Offset{1, 2, 5}, offsets)
	}
}

func TestFetchAvoidsBatchesWithoutRecords(t *testing.T) {
	simulate(t, func(t *testing.T) {
		w := newWorld(t, nil)
		c, producer, begun := w.dial(), w.dial(), time.Now()
		for i := range protocol.ProducerID(4) { // like the gaps of a compacted topic, aborted native batches have no records
			replica := w.replica(protocol.Partition(i % 2))
			require.NoError(t, replica.Begin(i+1, wire.TransactionPart{}, batch.Record{Value: []byte("aborted")}))
			require.NoError(t, replica.Finish(i+1, false))
		}
		req := w.fetchRequest(0)
		req.IsolationLevel = readCommitted
		p := fetchedBy(roundTrip[kmsg.Response](c, req))[0]
		_, next := decodeFetched(t, p, 0)
		require.EqualValues(t, 2, next, "the client reaches the end")
		require.Len(t, p.RecordBatches, minBatchBytes)
		require.Equal(t, 5001*time.Millisecond, time.Since(begun), "a client that stays where it is does not spin")

		req.Version = minEmptyBatchVersion - 1
		require.Empty(t, fetchedBy(roundTrip[kmsg.Response](c, req))[0].RecordBatches)

		req, begun = w.fetchRequest(0, 0), time.Now()
		req.IsolationLevel, req.Topics[0].Partitions[1].PartitionMaxBytes = readCommitted, 100
		c.send(req)
		time.Sleep(time.Second)
		large := valueBatch(strings.Repeat("v", 1000))
		w.mustProduce(producer, 1, large)
		p = fetchedBy(c.receive(req))[1]
		require.Len(t, p.RecordBatches, len(large), "the first batch with records is returned however large it is")
		require.EqualValues(t, 1, countRecords(p.RecordBatches))
		require.Equal(t, time.Second, time.Since(begun))
	})
}

func TestAConsumerIsToldOfABatchThatCannotBeDecoded(t *testing.T) {
	var log strings.Builder
	w := newWorld(t, func(c *config) { c.Kafka.Log = slog.New(slog.NewTextHandler(&log, nil)) })
	c := w.dial()
	w.mustProduce(c, 0, valueBatch("before"))
	b := consumetest.MakeBatch(1, 0, 2, 10)
	b[batch.HeaderSize] = 0xc1
	batch.SetProducer(b, 1, 0, 0)
	_, _, err := w.replica(0).Put(b)
	require.NoError(t, err)
	w.mustProduce(c, 0, valueBatch("after"))

	for offset, want := range map[int64]string{0: "before", 3: "after"} {
		records, next := decodeFetched(t, fetchedBy(roundTrip[kmsg.Response](c, w.fetchRequest(offset)))[0], offset)
		require.Equal(t, []any{want, offset + 1}, []any{string(records[0].Value), next})
	}
	requireKafkaError(t, kerr.CorruptMessage, fetchedBy(roundTrip[kmsg.Response](c, w.fetchRequest(1)))[0].ErrorCode)
	require.EqualValues(t, 1, testutil.ToFloat64(w.server.metrics.undecodable))
	require.Regexp(t, "topic=t partition=0 .*offsets 1 to 2", log.String())
}

func TestABatchAboveTheShareOfABusyAccountIsFetched(t *testing.T) {
	simulate(t, func(t *testing.T) {
		memory := budget.NewPool("", "", 8*fetchChunkBytes)
		w := newWorld(t, func(c *config) { c.Budgets.Deliveries = memory })
		w.replica(0).Fill(1, 1, 6*fetchChunkBytes)
		w.replica(1).Fill(1, 1, 100)
		w.dial().send(w.fetchRequest(1, 0)) // its response stays unread
		synctest.Wait()
		require.Equal(t, []int{1}, countFetched(t, roundTrip[kmsg.Response](w.dial(), w.fetchRequest(0))))
	})
}
