package broker

import (
	"bytes"
	"io"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"golang.org/x/sync/errgroup"

	"github.com/trunkline/trunkline/broker/internal/storage/storefs"
	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/client/archive"
)

func TestAnImportRaisesASizeLimitThatWouldRemoveItsRecords(t *testing.T) {
	simulate(t, func(t *testing.T) {
		q := newRetainedQueue(t, 1)
		const limit, records = 1 << 20, 40
		_, err := q.c.Admin().CreateTopic(q.ctx, "calls", client.TopicSpec{
			TopicConfig: client.TopicConfig{RetentionBytes: limit, SegmentBytes: limit},
		})
		require.NoError(t, err)
		for range records {
			_, err := q.c.Publish(q.ctx, "calls", client.Record{Value: bytes.Repeat([]byte("call"), 25<<10)})
			require.NoError(t, err)
		}
		dir := t.TempDir()
		_, err = archive.Export(q.ctx, q.c, "calls", dir, archive.ExportOptions{})
		require.NoError(t, err)
		codecs := map[string]client.Compression{"fits": client.AutoCompression, "grows": client.NoCompression}
		for topic, compression := range codecs {
			var warnings strings.Builder
			for range 2 {
				_, err = archive.Import(q.ctx, q.c, dir,
					archive.ImportOptions{Topic: topic, Compression: compression, Warnings: &warnings})
				require.NoError(t, err)
			}
			d, err := q.c.Admin().DescribeTopic(q.ctx, topic)
			require.NoError(t, err)
			require.EqualValues(t, records, d.Partitions[0].Next-d.Partitions[0].Start)
			require.Equal(t, max(limit, d.Partitions[0].States[0].Bytes), d.Config.RetentionBytes)
			require.Equal(t, topic == "grows", strings.Contains(warnings.String(), "size limit"), warnings.String())
		}
	})
}

func TestAnImportKeepsWhichRecordsQueueRetentionMayRemove(t *testing.T) {
	simulate(t, func(t *testing.T) {
		q := newRetainedQueue(t, 1)
		q.work("a", nil)
		q.work("slow", nil)
		q.work("a", q.fill("job"))
		dir := t.TempDir()
		m, err := archive.Export(q.ctx, q.c, "jobs", dir, archive.ExportOptions{})
		require.NoError(t, err)
		_, err = q.c.Admin().CreateTopic(q.ctx, "copy",
			client.TopicSpec{TopicConfig: client.TopicConfig{QueueRetention: true}})
		require.NoError(t, err)
		_, err = archive.Import(q.ctx, q.c, dir, archive.ImportOptions{Topic: "copy", Subscriptions: true})
		require.NoError(t, err)
		copied, err := archive.Export(q.ctx, q.c, "copy", t.TempDir(), archive.ExportOptions{})
		require.NoError(t, err)
		require.Len(t, m.Queues, 3)
		require.Equal(t, m.Queues, copied.Queues)
	})
}

func TestAnExportWaitsForAnOpenTransactionOrReportsALoss(t *testing.T) {
	simulateKafka(t, func(t *testing.T) {
		q := newRetainedQueue(t, 1)
		producer := recordsClient(t, q.any(), kgo.TransactionalID("open"))
		require.NoError(t, producer.BeginTransaction())
		require.NoError(t, producer.ProduceSync(q.ctx, &kgo.Record{Topic: "jobs"}).FirstErr())
		_, err := q.c.Publish(q.ctx, "jobs", client.Record{Value: []byte("acknowledged")})
		require.NoError(t, err)

		var waiting errgroup.Group
		var whole *archive.Manifest
		waiting.Go(func() (err error) {
			whole, err = archive.Export(q.ctx, q.c, "jobs", t.TempDir(), archive.ExportOptions{})
			return err
		})
		for _, o := range []archive.ExportOptions{{Salvage: true}, {Replica: 1}} {
			short, err := archive.Export(q.ctx, q.c, "jobs", t.TempDir(), o)
			require.NoError(t, err)
			require.Contains(t, strings.Join(short.Losses(), "\n"), "a transaction was open")
		}
		require.NoError(t, producer.EndTransaction(q.ctx, kgo.TryCommit))
		require.NoError(t, waiting.Wait())
		require.EqualValues(t, 2, whole.Records())
		require.Empty(t, whole.Losses())
	})
}

func TestAnExportReportsTheBacklogOfAnMQTTSession(t *testing.T) {
	simulate(t, func(t *testing.T) {
		q := newRetainedQueue(t, 1)
		conn, err := dialTCP(q.any().MQTTAddrs().TCP)
		require.NoError(t, err)
		defer conn.Close()
		const connect, subscribe = "\x10\x11\x00\x04MQTT\x04\x00\x00\x00\x00\x05valve", "\x82\x0b\x00\x01\x00\x06jobs/#\x01"
		for _, step := range [][2]string{{connect, "\x20\x02\x00\x00"}, {subscribe, "\x90\x03\x00\x01\x01"}} {
			_, err = io.WriteString(conn, step[0])
			require.NoError(t, err)
			answer := make([]byte, len(step[1]))
			_, err = io.ReadFull(conn, answer)
			require.NoError(t, err)
			require.Equal(t, step[1], string(answer))
		}
		conn.Close()
		q.await("offline", func() bool {
			s, err := q.c.Admin().DescribeSession(q.ctx, "valve")
			return err == nil && s.Broker == 0
		})
		for _, losses := range []int{0, 1} {
			m, err := archive.Export(q.ctx, q.c, "jobs", t.TempDir(), archive.ExportOptions{})
			require.NoError(t, err)
			require.Len(t, m.Losses(), losses)
			_, err = q.c.Publish(q.ctx, "jobs", client.Record{Key: []byte("open")})
			require.NoError(t, err)
		}
	})
}

func TestSalvageLeavesOutRecordsThatWereDeletedAfterTheCheckpoint(t *testing.T) {
	simulateKafka(t, func(t *testing.T) {
		q := newRetainedQueue(t, 1)
		for range 3 {
			_, err := q.c.Publish(q.ctx, "jobs", client.Record{Value: []byte("job")})
			require.NoError(t, err)
		}
		deleted, err := kadm.NewClient(recordsClient(t, q.any())).DeleteRecords(q.ctx,
			kadm.Offsets{"jobs": {0: {Topic: "jobs", At: 2}}})
		require.NoError(t, err)
		require.NoError(t, deleted.Error())
		dir := q.config(1).DataDir
		q.closeAll()
		checkpoints := storefs.Glob(host.FS, dir, "partitions/*/data/checkpoint")
		require.NoError(t, host.FS.Remove(checkpoints[0]))
		p := salvagedExport(t, dir)
		require.EqualValues(t, 1, p.Records)
		require.Empty(t, p.Gaps)
	})
}
