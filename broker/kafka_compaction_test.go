package broker

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/client/archive"
)

// tableTest uses the topic "records" through both protocols. It writes a record as "key=value", a tombstone as "key",
// and reads them back with their offsets, as in "3:key=value".
type tableTest struct {
	*testing.T
	ctx    context.Context
	p      *testCluster
	kafka  *kgo.Client
	native *client.Client
}

func runTableTest(t *testing.T, brokers int, settings string, test func(*tableTest)) {
	skipIfShort(t)
	simulateKafka(t, func(t *testing.T) {
		p := newClusterWith(t, brokers, func(cfg Config) Config {
			cfg.Kafka.Listen, cfg.Topics.RetainEvery = "127.0.0.1:0", time.Second
			return cfg
		})
		defer p.closeAll()
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
		defer cancel()
		x := &tableTest{T: t, ctx: ctx, p: p, native: p.sdk(ctx)}
		defer x.native.Close(ctx)
		x.kafka = x.client()
		_, err := kadm.NewClient(x.kafka).CreateTopic(ctx, 1, int16(brokers), nil, "records")
		require.NoError(t, err)
		x.configure(settings)
		test(x)
	})
}

func (x *tableTest) client(opts ...kgo.Opt) *kgo.Client {
	return recordsClient(x.T, x.p.any(), append(opts, kgo.MetadataMinAge(10*time.Millisecond), kgo.ProducerBatchCompression(kgo.GzipCompression()))...)
}

func (x *tableTest) configure(settings string) {
	var changes []kadm.AlterConfig
	for setting := range strings.FieldsSeq(settings) {
		key, value, _ := strings.Cut(setting, "=")
		changes = append(changes, kadm.AlterConfig{Op: kadm.SetConfig, Name: key, Value: &value})
	}
	answers, err := kadm.NewClient(x.kafka).AlterTopicConfigs(x.ctx, changes, "records")
	require.NoError(x, err)
	require.NoError(x, answers[0].Err, answers[0].ErrMessage)
	time.Sleep(time.Second)
}

func (x *tableTest) write(cl *kgo.Client, records string) {
	for text := range strings.FieldsSeq(records) {
		key, value, hasValue := strings.Cut(text, "=")
		r := &kgo.Record{}
		if key != "" {
			r.Key = []byte(key)
		}
		if hasValue {
			r.Value = []byte(value)
		}
		require.NoError(x, cl.ProduceSync(x.ctx, r).FirstErr())
	}
}

func describeRecord(offset int64, key, value []byte) string {
	if value == nil {
		return fmt.Sprintf("%d:%s", offset, key)
	}
	return fmt.Sprintf("%d:%s=%s", offset, key, value)
}

func (x *tableTest) readNative(opts ...client.ReaderOption) string {
	reader, err := x.native.Reader(x.ctx, "records", append([]client.ReaderOption{client.StartAt(client.Earliest()), client.StopAtEnd()}, opts...)...)
	require.NoError(x, err)
	defer reader.Close(x.ctx)
	var records []string
	for {
		m, err := reader.Receive(x.ctx)
		if errors.Is(err, io.EOF) {
			return strings.Join(records, " ")
		}
		require.NoError(x, err)
		records = append(records, describeRecord(int64(m.Offset), m.Key, m.Value))
	}
}

// has requires that readers of both protocols find exactly these committed records.
func (x *tableTest) has(want string) {
	x.Helper()
	require.Equal(x, want, x.readNative())
	cl := x.client(kgo.ConsumeTopics("records"), kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	defer cl.Close()
	ctx, cancel := context.WithTimeout(x.ctx, 100*time.Millisecond)
	defer cancel()
	var records []string
	for ctx.Err() == nil {
		cl.PollFetches(ctx).EachRecord(func(r *kgo.Record) { records = append(records, describeRecord(r.Offset, r.Key, r.Value)) })
	}
	require.Equal(x, want, strings.Join(records, " "))
}

func (x *tableTest) get(key string) string {
	b, err := x.native.Bucket(x.ctx, "records")
	require.NoError(x, err)
	defer b.Close(x.ctx)
	e, err := b.Get(x.ctx, key)
	if errors.Is(err, client.ErrKeyNotFound) {
		return ""
	}
	require.NoError(x, err)
	return string(e.Value)
}

func TestLogCompactionFollowsKafkasRules(t *testing.T) {
	runTableTest(t, 3, "cleanup.policy=compact segment.ms=5000 min.compaction.lag.ms=20000 delete.retention.ms=30000", func(x *tableTest) {
		x.write(x.kafka, "a=1 b=1 c=1 a=2 b")
		time.Sleep(time.Minute)
		x.has("0:a=1 1:b=1 2:c=1 3:a=2 4:b") // The active segment is never cleaned.
		x.write(x.kafka, "c=2")
		time.Sleep(time.Second)
		x.has("2:c=1 3:a=2 4:b 5:c=2")
		require.Equal(x, "3:a=2 5:c=2", x.readNative(client.StartAt(client.LatestPerKey())))
		require.Equal(x, "2:c=1 5:c=2", x.readNative(client.WithKeys(client.Key("c"))))
		time.Sleep(6 * time.Second)
		x.write(x.kafka, "d=1")
		time.Sleep(10 * time.Second)
		x.has("2:c=1 3:a=2 4:b 5:c=2 6:d=1") // The lag has not passed for c=2.
		time.Sleep(8 * time.Second)
		x.has("3:a=2 4:b 5:c=2 6:d=1")
		time.Sleep(8 * time.Second)
		x.has("3:a=2 5:c=2 6:d=1")

		x.configure("cleanup.policy=compact,delete retention.ms=60000")
		time.Sleep(2 * time.Second)
		x.has("5:c=2 6:d=1")
		require.Equal(x, []string{"", "2"}, []string{x.get("a"), x.get("c")})
		time.Sleep(40 * time.Second)
		x.has("")
		require.Empty(x, x.get("d"))
	})
}

func TestTransactionsInACompactedTopicKeepTheOrderOfTheirAppends(t *testing.T) {
	runTableTest(t, 1, "cleanup.policy=compact segment.ms=1000", func(x *tableTest) {
		job := x.client(kgo.TransactionalID("job"))
		require.NoError(x, job.BeginTransaction())
		x.write(job, "a=aborted")
		require.NoError(x, job.EndTransaction(x.ctx, kgo.TryAbort))
		require.NoError(x, job.BeginTransaction())
		x.write(job, "card=active b=1")
		time.Sleep(2 * time.Second)
		x.write(x.kafka, "card=blocked")
		x.has("")
		require.Equal(x, []string{"blocked", ""}, []string{x.get("card"), x.get("b")})
		require.NoError(x, job.EndTransaction(x.ctx, kgo.TryCommit))
		time.Sleep(2 * time.Second)
		x.has("2:card=active 3:b=1 4:card=blocked")
		require.Equal(x, []string{"blocked", "1"}, []string{x.get("card"), x.get("b")})

		require.NoError(x, job.BeginTransaction())
		x.write(job, "b=open")
		job.Close()
		dir := x.p.any().cfg.DataDir
		x.kafka.Close()
		x.p.closeAll()
		require.EqualValues(x, 3, salvagedExport(x.T, dir).Records)
	})
}

func TestCompactionIsTurnedOnAndOff(t *testing.T) {
	runTableTest(t, 3, "segment.ms=1000", func(x *tableTest) {
		x.write(x.kafka, "a=1 =keyless a=2 b=1")
		follower, err := x.native.Reader(x.ctx, "records", client.StartAt(client.Earliest()), client.WithKeys(client.Key("b")))
		require.NoError(x, err)
		defer follower.Close(x.ctx)
		x.configure("cleanup.policy=compact")
		time.Sleep(time.Second)
		x.write(x.kafka, "b=2")
		time.Sleep(time.Second)
		x.has("2:a=2 3:b=1 4:b=2")
		require.Equal(x, "2", x.get("a"))

		x.configure("cleanup.policy=delete")
		x.write(x.kafka, "=keyless a=3")
		time.Sleep(2 * time.Second)
		x.write(x.kafka, "b=3")
		time.Sleep(2 * time.Second)
		x.has("2:a=2 3:b=1 4:b=2 5:=keyless 6:a=3 7:b=3")
		worker, err := x.native.Worker(x.ctx, "records", "jobs", client.StartAt(client.Earliest()))
		require.NoError(x, err)
		job, err := worker.Receive(x.ctx)
		require.NoError(x, err)
		require.EqualValues(x, 2, job.Offset)
		require.NoError(x, worker.Close(x.ctx))
		_, err = x.native.Admin().DeleteSubscription(x.ctx, "records", "jobs")
		require.NoError(x, err)
		deleted, err := kadm.NewClient(x.kafka).DeleteRecords(x.ctx, kadm.Offsets{"records": {0: {Topic: "records", At: 3}}})
		require.NoError(x, errors.Join(err, deleted.Error()))
		x.has("3:b=1 4:b=2 5:=keyless 6:a=3 7:b=3")

		x.configure("cleanup.policy=compact")
		x.has("4:b=2 6:a=3 7:b=3")
		require.Equal(x, "3", x.get("b"))
		var values []string
		for range 3 {
			m, err := follower.Receive(x.ctx)
			require.NoError(x, err)
			values = append(values, string(m.Value))
		}
		require.Equal(x, []string{"1", "2", "3"}, values)
	})
}

func TestAnExportOfACompactedTopicHasItsHistory(t *testing.T) {
	runTableTest(t, 1, "cleanup.policy=delete", func(x *tableTest) {
		x.write(x.kafka, "=keyless")
		x.configure("cleanup.policy=compact")
		x.write(x.kafka, "a=1 a=2 a")
		job := x.client(kgo.TransactionalID("job"))
		require.NoError(x, job.BeginTransaction())
		x.write(job, "b=1")
		committed := make(chan error)
		time.AfterFunc(2*time.Second, func() { committed <- job.EndTransaction(x.ctx, kgo.TryCommit) })
		dir := x.TempDir()
		_, err := archive.Export(x.ctx, x.native, "records", dir, archive.ExportOptions{})
		require.NoError(x, errors.Join(err, <-committed))
		require.NoError(x, x.native.Admin().DeleteTopic(x.ctx, "records"))
		_, err = archive.Import(x.ctx, x.native, dir, archive.ImportOptions{})
		require.NoError(x, err)
		x.has("0:=keyless 1:a=1 2:a=2 3:a 4:b=1")
	})
}

func TestRetentionBySizeCountsCleanedRecordsAsCompressed(t *testing.T) {
	runTableTest(t, 1, "cleanup.policy=compact,delete retention.bytes=100000 segment.ms=1000", func(x *tableTest) {
		const keys = 400
		write := func(prefix string, value func() []byte) {
			var records []*kgo.Record
			for i := range keys {
				records = append(records, &kgo.Record{Key: fmt.Append(nil, prefix, i), Value: value()})
			}
			require.NoError(x, x.kafka.ProduceSync(x.ctx, records...).FirstErr())
			time.Sleep(2 * time.Second)
			x.write(x.kafka, "last=1")
			time.Sleep(5 * time.Second)
		}
		write("a", func() []byte { return make([]byte, 1000) })
		require.NotEmpty(x, x.get("a0"))
		write("b", func() []byte { return []byte(strings.Repeat("x", 500) + rand.Text() + rand.Text()) })
		x.configure("retention.bytes=10000")
		time.Sleep(2 * time.Second)
		require.Empty(x, x.get("a0"))
		require.NotEmpty(x, x.get(fmt.Sprint("b", keys-1)))
	})
}

func TestRetentionWaitsForATimestampFromTheFuture(t *testing.T) {
	for _, policy := range []string{"delete", "compact,delete"} {
		runTableTest(t, 1, "retention.ms=10000 segment.ms=1000 cleanup.policy="+policy, func(x *tableTest) {
			x.write(x.kafka, "a=1")
			time.Sleep(2 * time.Second)
			early := &kgo.Record{Key: []byte("b"), Value: []byte("1"), Timestamp: time.Now().Add(time.Minute)}
			require.NoError(x, x.kafka.ProduceSync(x.ctx, early).FirstErr())
			time.Sleep(2 * time.Second)
			x.write(x.kafka, "c=1")
			time.Sleep(time.Minute)
			x.has("1:b=1 2:c=1")
			time.Sleep(15 * time.Second)
			x.has("")
		})
	}
}

func TestDeleteRecordsPassesAnOpenTransaction(t *testing.T) {
	runTableTest(t, 1, "cleanup.policy=compact,delete", func(x *tableTest) {
		job := x.client(kgo.TransactionalID("job"), kgo.ProducerLinger(time.Second))
		require.NoError(x, job.BeginTransaction())
		require.NoError(x, job.ProduceSync(x.ctx, kgo.KeyStringRecord("a", "1"), kgo.KeyStringRecord("b", "1")).FirstErr())
		deleted, err := kadm.NewClient(x.kafka).DeleteRecords(x.ctx, kadm.Offsets{"records": {0: {Topic: "records", At: 1}}})
		require.NoError(x, errors.Join(err, deleted.Error()))
		time.Sleep(time.Second)
		x.has("")
		require.Empty(x, x.get("b"))
		require.NoError(x, job.EndTransaction(x.ctx, kgo.TryCommit))
		time.Sleep(time.Second)
		x.has("1:b=1")
		require.Equal(x, []string{"", "1"}, []string{x.get("a"), x.get("b")})
	})
}
