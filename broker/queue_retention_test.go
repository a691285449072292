package broker

import (
	"context"
	"crypto/rand"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trunkline/trunkline/broker/internal/listener/mqtt/mqtttest"
	"github.com/trunkline/trunkline/broker/internal/listener/mqtt/packet"
	"github.com/trunkline/trunkline/broker/internal/storage/storefs"
	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/client/archive"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/attr"
	"github.com/trunkline/trunkline/protocol/wire"
)

const queueLimit = 1 << 20

// retainedQueue is a cluster with the topic "jobs", which has queue retention and one partition.
type retainedQueue struct {
	*testCluster
	ctx context.Context
	c   *client.Client
	tp  protocol.TopicPartition
}

func retainingOften(cfg Config) Config {
	cfg.Topics.RetainEvery = time.Second
	cfg.Kafka.Listen, cfg.MQTT = "127.0.0.1:0", MQTTConfig{Listen: "127.0.0.1:0", Rules: []string{"jobs/{key}=jobs"}}
	return cfg
}

func newRetainedQueue(t *testing.T, brokers int) *retainedQueue {
	skipIfShort(t)
	ctx, cancel := context.WithTimeout(context.Background(), 4*soon)
	q := &retainedQueue{testCluster: newClusterWith(t, brokers, retainingOften), ctx: ctx}
	q.c = q.sdk(ctx)
	t.Cleanup(func() { q.c.Close(ctx); cancel() })
	topic, err := q.c.Admin().CreateTopic(ctx, "jobs", client.TopicSpec{
		Partitions: 1, TopicConfig: client.TopicConfig{QueueRetention: true, RetentionBytes: queueLimit},
	})
	require.NoError(t, err)
	q.tp = protocol.TopicPartition{Topic: topic.ID}
	return q
}

func largeJob(key string) client.Record {
	value := make([]byte, 50<<10)
	rand.Read(value) // so that it cannot be compressed
	copy(value, key)
	return client.Record{Key: []byte(key), Value: value}
}

// fill publishes until the partition refuses, and returns the keys that it took.
func (q *retainedQueue) fill(prefix string) (keys []string) {
	for {
		key := fmt.Sprint(prefix, len(keys))
		if _, err := q.c.Publish(q.ctx, "jobs", largeJob(key)); err != nil {
			require.ErrorIs(q.t, err, client.ErrLimitExceeded)
			require.ErrorContains(q.t, err, "queue retention")
			return keys
		}
		keys = append(keys, key)
		q.sent[q.tp]++
		require.Less(q.t, len(keys), 100)
	}
}

// work requires that the next messages of a subscription have the given keys, and acknowledges them.
func (q *retainedQueue) work(subscription string, keys []string) {
	start := client.Earliest()
	if keys == nil {
		start = client.Latest() // the call then waits until the subscription exists
	}
	w, err := q.c.Worker(q.ctx, "jobs", subscription, client.StartAt(start))
	require.NoError(q.t, err)
	var got []string
	for range keys {
		j, err := w.Receive(q.ctx)
		require.NoError(q.t, err)
		require.True(q.t, strings.HasPrefix(string(j.Value), string(j.Key)))
		require.NoError(q.t, w.Ack(j))
		got = append(got, string(j.Key))
	}
	require.NoError(q.t, w.Close(q.ctx))
	require.ElementsMatch(q.t, keys, got)
}

// freed reports whether the segment files of every broker are much smaller than the limit.
func (q *retainedQueue) freed() bool {
	for id := range q.brokers {
		var size int64
		names := storefs.Glob(host.FS, q.config(id).DataDir, "partitions/*/data/log.*/*")
		for _, name := range names {
			if info, err := host.FS.Stat(name); err == nil {
				size += info.Size()
			}
		}
		if replica, ok := q.brokers[id].controller.Get(q.tp); ok && (size > queueLimit/3 || replica.QueueUsage().Bytes > queueLimit/3) {
			return false
		}
	}
	return true
}

func TestQueueRetentionFreesTheDiskBehindOpenMessages(t *testing.T) {
	simulate(t, func(t *testing.T) {
		q := newRetainedQueue(t, 3)
		q.work("a", nil)
		q.work("b", nil)
		var waiting []string
		for round := range 3 {
			old := client.Record{Key: fmt.Append(nil, "old", round), Value: fmt.Append(nil, "old", round), DeliverAfter: 24 * time.Hour}
			_, err := q.c.Publish(q.ctx, "jobs", old)
			require.NoError(t, err)
			q.sent[q.tp]++
			waiting = append(waiting, string(old.Key))
			keys := q.fill(fmt.Sprint("round", round, "-"))
			require.Greater(t, len(keys), 10)
			q.work("a", keys)

			var leader protocol.BrokerID
			for id, b := range q.brokers {
				replica, _ := b.controller.Get(q.tp)
				if _, _, leads := replica.Leading(); leads {
					leader = id
				}
			}
			q.close(leader)
			require.Empty(t, q.fill("refused"), "the second subscription still needs everything")
			q.work("b", keys)
			q.open(retainingOften(q.founder(leader)))
			q.await("freed", q.freed)
		}

		// Every replica must have the old messages on its disk, including a new one.
		q.open(retainingOften(q.joiner(4)))
		q.await("joined", q.settled)
		_, err := q.c.Admin().AlterTopic(q.ctx, "jobs", client.TopicChange{Replicas: new(4)})
		require.NoError(t, err)
		q.await("replicated", q.settled)
		q.await("freed", q.freed)
		for _, id := range slices.Sorted(maps.Keys(q.brokers)) {
			q.close(id)
			records, _ := salvaged(t, q.config(id).DataDir)
			for _, key := range waiting {
				require.True(t, slices.ContainsFunc(records, func(r string) bool { return strings.HasSuffix(r, " "+key) }), "%s on broker %d", key, id)
			}
		}
	})
}

func TestQueueRetentionRefusesEveryProtocolAtTheLimit(t *testing.T) {
	simulateKafka(t, func(t *testing.T) {
		q := newRetainedQueue(t, 1)
		keys := q.fill("native")

		kafka, err := kafkaClient(kgo.SeedBrokers(q.any().KafkaAddr()), kgo.DefaultProduceTopic("jobs"), kgo.ConsumeTopics("jobs"))
		require.NoError(t, err)
		defer kafka.Close()
		require.ErrorIs(t, kafka.ProduceSync(q.ctx, kgo.KeyStringRecord("kafka", "kafka")).FirstErr(), kerr.PolicyViolation)

		conn, err := dialTCP(q.any().MQTTAddrs().TCP)
		require.NoError(t, err)
		defer conn.Close()
		mqtt := mqtttest.New(t, conn, packet.V5)
		mqtt.Connect(packet.Login{ClientID: []byte("device")}, packet.Property{ID: packet.SessionExpiry, Number: 600})
		mqtt.Send(mqtttest.Message("jobs/once", "once", 1))
		mqtt.Expect(packet.PubAck, packet.QuotaExceeded)
		stored := mqtttest.Message("jobs/stored", "stored", 2)
		mqtt.Send(stored)
		mqtt.Expect(packet.PubRec, packet.Success)
		mqtt.Send(packet.Packet{Type: packet.PubRel, ID: stored.ID})

		require.Empty(t, q.fill("refused"), "a topic without a subscription keeps everything")
		q.work("a", append(keys, "stored"))
		q.await("freed", func() bool { return q.any().led()[0].Queue.Bytes < queueLimit/3 })
		require.NoError(t, kafka.ProduceSync(q.ctx, kgo.KeyStringRecord("kafka", "kafka")).FirstErr())
		q.work("a", []string{"kafka"})
	})
}

func TestRemovedRangesAreSkippedByReadersAndExports(t *testing.T) {
	simulateKafka(t, func(t *testing.T) {
		q := newRetainedQueue(t, 1)
		q.work("a", nil)
		_, err := q.c.Publish(q.ctx, "jobs", client.Record{Key: []byte("old"), DeliverAfter: 24 * time.Hour})
		require.NoError(t, err)
		q.work("a", q.fill("done"))
		q.await("freed", q.freed)
		_, err = q.c.Publish(q.ctx, "jobs", largeJob("new"))
		require.NoError(t, err)
		q.work("late", []string{"new"})

		kafka, err := kafkaClient(kgo.SeedBrokers(q.any().KafkaAddr()), kgo.ConsumeTopics("jobs"))
		require.NoError(t, err)
		defer kafka.Close()
		var keys []string
		for len(keys) < 2 {
			fetches := kafka.PollFetches(q.ctx)
			require.NoError(t, fetches.Err())
			fetches.EachRecord(func(r *kgo.Record) { keys = append(keys, string(r.Key)) })
		}
		require.Equal(t, []string{"old", "new"}, keys)

		dir := filepath.Join(t.TempDir(), "export")
		_, err = archive.Export(q.ctx, q.c, "jobs", dir, archive.ExportOptions{})
		require.NoError(t, err)
		imported, err := archive.Import(q.ctx, q.c, dir, archive.ImportOptions{Topic: "copy", Subscriptions: true})
		require.NoError(t, err)
		require.EqualValues(t, 2, imported.Records)
		copied, err := q.c.Admin().DescribeTopic(q.ctx, "copy")
		require.NoError(t, err)
		require.True(t, copied.Config.QueueRetention)
		subscriptions, err := q.c.Admin().Subscriptions(q.ctx, "copy")
		require.NoError(t, err)
		require.Len(t, subscriptions, 2)
	})
}

func TestTheQuotaCoversSegmentsThatAreHalfRemoved(t *testing.T) {
	var b Broker
	b.cfg.Raft.CompactBytes = 64 << 20
	c := wire.TopicConfig{RetentionBytes: 1 << 30, SegmentBytes: 64 << 20}
	require.InDelta(t, 1348<<20, b.footprint(c), 1)
	c.QueueRetention = true
	require.InDelta(t, 2504<<20, b.footprint(c), 1)
}

func TestTheImportOfAFullQueueCanBeFinished(t *testing.T) {
	simulate(t, func(t *testing.T) {
		q := newRetainedQueue(t, 1)
		keys := q.fill("job")
		dir := filepath.Join(t.TempDir(), "export")
		_, err := archive.Export(q.ctx, q.c, "jobs", dir, archive.ExportOptions{})
		require.NoError(t, err)
		require.NoError(t, q.c.Admin().DeleteTopic(q.ctx, "jobs"))
		_, err = q.c.Admin().CreateTopic(q.ctx, "jobs", client.TopicSpec{
			Partitions: 1, TopicConfig: client.TopicConfig{QueueRetention: true, RetentionBytes: queueLimit / 8},
		})
		require.NoError(t, err)
		_, err = archive.Import(q.ctx, q.c, dir, archive.ImportOptions{BytesPerSecond: queueLimit / 2})
		require.ErrorContains(t, err, "run the same import again")
		_, err = q.c.Admin().AlterTopic(q.ctx, "jobs", client.TopicChange{RetentionBytes: new(uint64(2 * queueLimit))})
		require.NoError(t, err)
		q.await("resized", func() bool { return q.any().led()[0].Queue.Limit == 2*queueLimit })
		_, err = archive.Import(q.ctx, q.c, dir, archive.ImportOptions{})
		require.NoError(t, err)
		q.work("a", keys)
	})
}

func TestQueueRetentionWithAddedPartitionsAndSeeks(t *testing.T) {
	simulate(t, func(t *testing.T) {
		q := newRetainedQueue(t, 1)
		q.work("a", nil)
		later := client.Record{Key: []byte("old"), DeliverAfter: 24 * time.Hour}
		old, err := q.c.Publish(q.ctx, "jobs", later)
		require.NoError(t, err)
		q.work("a", q.fill("done"))
		q.await("freed", q.freed)

		// A seek must neither bring back what is removed nor lose what is open.
		_, err = q.c.Admin().SeekSubscription(q.ctx, "jobs", "a", client.Seek{To: client.Earliest()})
		require.NoError(t, err)
		require.NoError(t, q.c.RescheduleMessage(q.ctx, "jobs", old.ID(), time.Now(), client.InSubscription("a")))
		w, err := q.c.Worker(q.ctx, "jobs", "a")
		require.NoError(t, err)
		j, err := w.Receive(q.ctx)
		require.NoError(t, err)
		require.Equal(t, "old", string(j.Key))
		require.NoError(t, w.Close(q.ctx))

		// An exclusive consumer must move its cursor across the removed offsets.
		_, err = q.c.Admin().UnshareSubscription(q.ctx, "jobs", "a", false)
		require.NoError(t, err)
		s, err := q.c.Subscribe(q.ctx, "jobs", "a")
		require.NoError(t, err)
		m, err := s.Receive(q.ctx)
		require.NoError(t, err)
		require.Equal(t, "old", string(m.Key))
		require.NoError(t, s.Ack(m))
		q.await("emptied", func() bool {
			briefly, cancel := context.WithTimeout(q.ctx, 50*time.Millisecond)
			defer cancel()
			if m, err := s.Receive(briefly); err == nil { // the cache of the log's tail may still have removed records
				_ = s.Ack(m)
			}
			start, next := q.any().led()[0].Log.Bounds()
			return start == next
		})
		require.NoError(t, s.Close(q.ctx))

		q.work("a", nil)
		_, err = q.c.Admin().AlterTopic(q.ctx, "jobs", client.TopicChange{Partitions: new(2)})
		require.NoError(t, err)
		later.Partition = new(protocol.Partition(1))
		added, err := q.c.Publish(q.ctx, "jobs", later)
		require.NoError(t, err)
		require.NoError(t, q.c.CancelMessage(q.ctx, "jobs", added.ID(), client.InSubscription("a")))
	})
}

// publishMostlyDue publishes a compressed batch through each protocol, and returns the keys of the jobs that are due and
// of the few that are scheduled.
func (q *retainedQueue) publishMostlyDue(kafka *kgo.Client, round int) (due, waiting []string) {
	var native []client.Record
	var foreign []*kgo.Record
	for i := range 200 {
		key := fmt.Sprint(round, "-", i)
		value := []byte(key)
		for range 100 {
			value = append(value, rand.Text()...)
		}
		r, k := client.Record{Key: []byte(key), Value: value}, kgo.KeySliceRecord([]byte(key), value)
		if i%50 == 7 {
			r.DeliverAfter, waiting = 72*time.Hour, append(waiting, key)
			k.Headers = []kgo.RecordHeader{{Key: attr.DeliverAt, Value: fmt.Append(nil, time.Now().Add(72*time.Hour).UnixMilli())}}
		} else {
			due = append(due, key)
		}
		native, foreign = append(native, r), append(foreign, k)
	}
	p, err := q.c.Producer(q.ctx, "jobs")
	require.NoError(q.t, err)
	require.NoError(q.t, p.PublishAll(q.ctx, native[:100]...).FirstErr())
	require.NoError(q.t, kafka.ProduceSync(q.ctx, foreign[100:]...).FirstErr())
	q.sent[q.tp] += 200
	return due, waiting
}

func TestScheduledJobsDoNotKeepTheirBatches(t *testing.T) {
	simulateKafka(t, func(t *testing.T) {
		q := newRetainedQueue(t, 1)
		q.work("a", nil)
		kafka, err := kafkaClient(kgo.SeedBrokers(q.any().KafkaAddr()), kgo.DefaultProduceTopic("jobs"),
			kgo.ProducerBatchCompression(kgo.GzipCompression()), kgo.ProducerLinger(10*time.Millisecond))
		require.NoError(t, err)
		defer kafka.Close()
		var waiting []string
		for round := range 4 {
			due, scheduled := q.publishMostlyDue(kafka, round)
			waiting = append(waiting, scheduled...)
			q.work("a", due)
			time.Sleep(10 * time.Second) // simulated
			require.True(t, q.freed())
		}

		dir := filepath.Join(t.TempDir(), "export")
		_, err = archive.Export(q.ctx, q.c, "jobs", dir, archive.ExportOptions{})
		require.NoError(t, err)
		imported, err := archive.Import(q.ctx, q.c, dir, archive.ImportOptions{Topic: "copy", Subscriptions: true})
		require.NoError(t, err)
		require.EqualValues(t, len(waiting), imported.Records)

		kafka.AddConsumeTopics("jobs")
		var keys []string
		for len(keys) < len(waiting) {
			fetches := kafka.PollFetches(q.ctx)
			require.NoError(t, fetches.Err())
			fetches.EachRecord(func(r *kgo.Record) { keys = append(keys, string(r.Key)) })
		}
		require.Equal(t, waiting, keys)
	})
}

func TestARetainedQoS2MessageWaitsForRoomInAQueue(t *testing.T) {
	simulate(t, func(t *testing.T) {
		q := newRetainedQueue(t, 1)
		keys := q.fill("native")
		device := mqttDialer{t: t}.tcp(q.any())
		defer device.Close()
		device.Connect(packet.Login{ClientID: []byte("device")}, packet.Property{ID: packet.SessionExpiry, Number: 600})
		for _, value := range []string{"state 1", "state 2"} {
			m := mqtttest.Message("jobs/state", value, 2)
			m.Retain = true
			device.Publish(m)
		}

		q.work("a", append(keys, "state", "state"))
		time.Sleep(2 * time.Second)
		device.Subscribe("jobs/state", 0)
		require.True(t, device.ExpectMessage("jobs/state", "state 2").Retain)
	})
}
