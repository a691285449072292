package broker

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"golang.org/x/sync/errgroup"

	"github.com/trunkline/trunkline/broker/salvage"
	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/client/archive"
	"github.com/trunkline/trunkline/protocol/batch"
	"github.com/trunkline/trunkline/protocol/wire"
)

// recordsClient returns a Kafka client of the topic "records".
func recordsClient(t *testing.T, b *Broker, opts ...kgo.Opt) *kgo.Client {
	cl, err := kafkaClient(append(opts, kgo.SeedBrokers(b.KafkaAddr()), kgo.DefaultProduceTopic("records"))...)
	require.NoError(t, err)
	t.Cleanup(cl.Close)
	return cl
}

// TestKafkaRecordsSurviveHandOvers has no unknown outcomes, so even the producer without an ID writes each record once.
func TestKafkaRecordsSurviveHandOvers(t *testing.T) {
	skipIfShort(t)
	simulateKafka(t, func(t *testing.T) {
		p := newClusterWith(t, 3, func(cfg Config) Config {
			cfg.Kafka.Listen, cfg.Moves.CalmAfter = "127.0.0.1:0", time.Hour
			return cfg
		})
		p.topic("records", 1, 3)
		tp, _ := p.partition("records")
		ctx, cancel := context.WithTimeout(t.Context(), soon)
		defer cancel()
		var stop atomic.Bool
		var producers errgroup.Group
		var acked [2]atomic.Int64
		retrySoon := kgo.MetadataMinAge(10 * time.Millisecond)
		for i, opts := range [][]kgo.Opt{{}, {kgo.DisableIdempotentWrite()}} {
			cl := recordsClient(t, p.any(), append(opts, retrySoon, kgo.ProducerLinger(0))...)
			producers.Go(func() error {
				for n := 0; !stop.Load(); n++ {
					if err := cl.ProduceSync(ctx, &kgo.Record{Key: []byte{byte(i)}, Value: fmt.Append(nil, n)}).FirstErr(); err != nil {
						return err
					}
					acked[i].Add(1)
				}
				return nil
			})
		}
		consumer := recordsClient(t, p.any(), kgo.ConsumeTopics("records"), kgo.ConsumeResetOffset(kgo.NoResetOffset().AtStart()), retrySoon)
		var read [2]int64
		readBeyond := func(counts [2]int64) {
			for read[0] < counts[0] || read[1] < counts[1] {
				fetches := consumer.PollFetches(ctx)
				require.NoError(t, fetches.Err())
				for _, r := range fetches.Records() {
					require.Equal(t, read[0]+read[1], r.Offset)
					require.Equal(t, fmt.Sprint(read[r.Key[0]]), string(r.Value))
					read[r.Key[0]]++
				}
			}
		}
		progress := func() { readBeyond([2]int64{acked[0].Load() + 3, acked[1].Load() + 3}) }
		for range 3 { // the first leader leads again
			progress()
			p.await("a hand-over", func() bool {
				for id, b := range p.brokers {
					if replica, ok := b.controller.Get(tp); ok && replica.Transfer(ctx, id%3+1, 0) == nil { // only the leader accepts it
						return true
					}
				}
				return false
			})
		}
		progress()
		stop.Store(true)
		require.NoError(t, producers.Wait())
		readBeyond([2]int64{acked[0].Load(), acked[1].Load()})
	})
}

// salvagedExport exports the first replica in a data directory as trunklined salvage does.
func salvagedExport(t *testing.T, dir string) *archive.Partition {
	source, err := salvage.Open(realCopy(t, dir), func(err error) { t.Log(err) })
	require.NoError(t, err)
	defer source.Close()
	builder, err := archive.NewBuilder(t.TempDir(), "", archive.Shape{Name: "salvaged", Partitions: 1})
	require.NoError(t, err)
	replica := source.Topics[0].Replicas[0]
	p, err := builder.AddFrom(0, replica.Start(), func(add func(*batch.Header, []byte) error) (archive.Extent, error) {
		res, err := replica.Read(add)
		return archive.Extent{Start: res.Start, End: res.End}, err
	})
	require.NoError(t, err)
	return p
}

// TestDeleteRecordsWithinABatch moves the start of the log to where retention never puts it.
func TestDeleteRecordsWithinABatch(t *testing.T) {
	skipIfShort(t)
	simulateKafka(t, func(t *testing.T) {
		cfg := alone(tempDir(t))
		cfg.Kafka.Listen = "127.0.0.1:0"
		b := open(t, cfg)
		ctx, cancel := context.WithTimeout(t.Context(), soon)
		defer cancel()
		_, err := b.meta.CreateTopic(ctx, wire.CreateTopic{Name: "records", Partitions: 1, Replicas: 1})
		require.NoError(t, err)
		cl := recordsClient(t, b, kgo.ManualFlushing(), kgo.MetadataMinAge(10*time.Millisecond))
		for _, ms := range []int64{10, 90, 20, 50, 30} {
			cl.Produce(ctx, &kgo.Record{Value: fmt.Append(nil, ms), Timestamp: time.UnixMilli(ms)}, nil)
		}
		require.NoError(t, cl.Flush(ctx))
		deleted, err := kadm.NewClient(cl).DeleteRecords(ctx, kadm.Offsets{"records": {0: {Topic: "records", At: 2}}})
		require.NoError(t, err)
		require.NoError(t, deleted.Error())
		cl.Close()
		require.NoError(t, b.Close())
		require.EqualValues(t, 3, salvagedExport(t, cfg.DataDir).Records)

		b = open(t, cfg)
		cl = recordsClient(t, b, kgo.ConsumeTopics("records"), kgo.MetadataMinAge(10*time.Millisecond))
		fetches := cl.PollFetches(ctx)
		require.NoError(t, fetches.Err())
		require.EqualValues(t, 2, fetches.Records()[0].Offset)
		listed, err := kadm.NewClient(cl).ListOffsetsAfterMilli(ctx, 25, "records")
		require.NoError(t, err)
		require.Equal(t, []int64{3, 50}, []int64{listed["records"][0].Offset, listed["records"][0].Timestamp})

		native, err := connect(ctx, []string{b.Addr()}, trust(b))
		require.NoError(t, err)
		defer native.Close(ctx)
		reader, err := native.Reader(ctx, "records", client.StartAt(client.Earliest()))
		require.NoError(t, err)
		m, err := reader.Receive(ctx)
		require.NoError(t, err)
		require.Equal(t, "20", string(m.Value))
		worker, err := native.Worker(ctx, "records", "jobs", client.StartAt(client.Earliest()))
		require.NoError(t, err)
		job, err := worker.Receive(ctx)
		require.NoError(t, err)
		require.Equal(t, "20", string(job.Value))
		require.NoError(t, worker.Ack(job))
		dir := t.TempDir()
		_, err = archive.Export(ctx, native, "records", dir, archive.ExportOptions{})
		require.NoError(t, err)
		imported, err := archive.Import(ctx, native, dir, archive.ImportOptions{Topic: "copy"})
		require.NoError(t, err)
		require.EqualValues(t, 3, imported.Records)
	})
}
