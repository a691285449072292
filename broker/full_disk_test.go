package broker

import (
	"context"
	"crypto/rand"
	"errors"
	"io"
	"io/fs"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trunkline/trunkline/broker/internal/listener/mqtt/mqtttest"
	"github.com/trunkline/trunkline/broker/internal/listener/mqtt/packet"
	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// fullDiskTest is a cluster whose disks fall below the reserve. Each of its features stores data before that, and
// returns the function that removes the data afterwards.
type fullDiskTest struct {
	*testCluster
	ctx context.Context
	c   *client.Client
}

// backlogBytes is how much a feature stores.
const backlogBytes = 4 << 20

func TestAFullDiskCanBeEmptied(t *testing.T) {
	skipIfShort(t)
	simulateKafka(t, func(t *testing.T) {
		p := newClusterWith(t, 3, func(cfg Config) Config {
			cfg.Kafka.Listen, cfg.Moves.CalmAfter = "127.0.0.1:0", time.Hour
			cfg.MQTT = MQTTConfig{Listen: "127.0.0.1:0", Rules: []string{"meters/{key}=readings"}}
			return cfg
		})
		defer p.closeAll()
		ctx, cancel := context.WithTimeout(t.Context(), 4*soon)
		defer cancel()
		x := fullDiskTest{p, ctx, p.sdk(ctx)}
		defer x.c.Close(ctx)
		removals := []func(){x.queue(), x.bucket(), x.topics(), x.kafka(), x.retained()}
		require.Greater(t, x.storedBytes(), int64(5*backlogBytes))
		for _, b := range p.brokers {
			b.controller.SetDiskReserve(true)
		}
		for _, remove := range removals {
			remove()
		}
		p.await("the space is free", func() bool { return x.storedBytes() < backlogBytes/2 })
	})
}

// storedBytes returns the size of the records on the fullest broker, including the copies in bulk files.
func (x fullDiskTest) storedBytes() (most int64) {
	for _, b := range x.brokers {
		var sum int64
		walk(b.cfg.DataDir, func(path string, info fs.FileInfo) {
			switch filepath.Ext(path) {
			case ".log", ".bulk", ".sst", ".blob":
				sum += info.Size()
			}
		})
		most = max(most, sum)
	}
	return most
}

func (x fullDiskTest) must(_ any, err error) {
	x.t.Helper()
	require.NoError(x.t, err)
}

func (x fullDiskTest) create(topic string, cfg client.TopicConfig) {
	x.must(x.c.Admin().CreateTopic(x.ctx, topic, client.TopicSpec{TopicConfig: cfg}))
}

// fill publishes backlogBytes in 8 records.
func (x fullDiskTest) fill(topic, receiptTo string) {
	for range 8 {
		value := make([]byte, backlogBytes/8)
		rand.Read(value)
		x.must(x.c.Publish(x.ctx, topic, client.Record{Value: value, ReceiptTo: receiptTo}))
	}
}

func (x fullDiskTest) queue() func() {
	x.create("jobs", client.TopicConfig{QueueRetention: true})
	for _, topic := range []string{"receipts", "dead", "next"} { // they have different leaders
		x.create(topic, client.TopicConfig{})
	}
	creator, err := x.c.Worker(x.ctx, "jobs", "work", client.WithPolicy(client.JobPolicy{DeadLetterTopic: "dead"}))
	require.NoError(x.t, err)
	require.NoError(x.t, creator.Close(x.ctx))
	for _, key := range []string{"reject", "forward", "transact"} {
		x.must(x.c.Publish(x.ctx, "jobs", client.Record{Key: []byte(key), Value: []byte("v")}))
	}
	x.fill("jobs", "receipts")
	return func() {
		w, err := x.c.Worker(x.ctx, "jobs", "work")
		require.NoError(x.t, err)
		for range 11 {
			j, err := w.Receive(x.ctx)
			require.NoError(x.t, err)
			switch string(j.Key) {
			case "reject":
				err = w.Reject("invalid", j)
			case "forward":
				err = w.Forward("next", j)
			case "transact":
				err = x.c.Transact(x.ctx, func(tx *client.Transaction) error { return tx.AckJob(j) })
			default:
				err = w.Ack(j)
			}
			require.NoError(x.t, err)
		}
		require.NoError(x.t, w.Close(x.ctx))
		for topic, want := range map[string]protocol.Offset{"receipts": 8, "dead": 1, "next": 1} {
			tp, _ := x.partition(topic)
			x.await("the outputs are in "+topic, func() bool { return x.recordsOf(tp) == want })
		}
	}
}

func (x fullDiskTest) bucket() func() {
	x.must(x.c.Admin().CreateBucket(x.ctx, "files", client.ObjectBucketSpec()))
	b, err := x.c.Bucket(x.ctx, "files")
	require.NoError(x.t, err)
	session, err := b.NewSession(client.WithSessionTTL(soon))
	require.NoError(x.t, err)
	x.must(b.PutObject(x.ctx, "object", io.LimitReader(rand.Reader, backlogBytes)))
	x.must(b.Put(x.ctx, "plain", nil))
	x.must(b.Put(x.ctx, "transacted", nil))
	x.must(b.Put(x.ctx, "bound", nil, client.WithSession(session)))
	x.must(b.Put(x.ctx, "expiring", nil, client.WithTTL(5*time.Second)))
	return func() {
		briefly, cancel := context.WithTimeout(x.ctx, 300*time.Millisecond)
		defer cancel()
		_, err := b.Put(briefly, "refused", nil)
		require.Error(x.t, err)
		require.NoError(x.t, errors.Join(b.Delete(x.ctx, "plain"), b.DeleteObject(x.ctx, "object"), session.Close(x.ctx),
			x.c.Transact(x.ctx, func(tx *client.Transaction) error { return tx.Delete(b, "transacted") })))
		x.await("the bucket is empty", func() bool {
			for range b.Keys(x.ctx, "") {
				return false
			}
			return true
		})
	}
}

func (x fullDiskTest) topics() func() {
	for _, topic := range []string{"deleted", "shortened"} {
		x.create(topic, client.TopicConfig{})
		x.fill(topic, "")
	}
	return func() {
		require.NoError(x.t, x.c.Admin().DeleteTopic(x.ctx, "deleted"))
		x.must(x.c.Admin().AlterTopic(x.ctx, "shortened", client.TopicChange{Retention: new(time.Second)}))
	}
}

func (x fullDiskTest) kafka() func() {
	x.create("records", client.TopicConfig{})
	x.create("table", client.TopicConfig{Compacted: true})
	x.fill("records", "")
	retrySoon := kgo.MetadataMinAge(10 * time.Millisecond)
	cl, open := recordsClient(x.t, x.any(), retrySoon), recordsClient(x.t, x.any(), retrySoon, kgo.TransactionalID("open"))
	require.NoError(x.t, open.BeginTransaction())
	x.must(open.ProduceSync(x.ctx, &kgo.Record{Value: []byte("v")}).First())
	return func() {
		require.NoError(x.t, open.EndTransaction(x.ctx, kgo.TryAbort))
		x.must(cl.ProduceSync(x.ctx, &kgo.Record{Topic: "table", Key: []byte("k")}).First())
		at := func(o int64) kadm.Offsets { return kadm.Offsets{"records": {0: {Topic: "records", At: o}}} }
		require.NoError(x.t, kadm.NewClient(cl).CommitAllOffsets(x.ctx, "group", at(8)))
		x.await("the records are deleted", func() bool {
			deleted, err := kadm.NewClient(cl).DeleteRecords(x.ctx, at(-1))
			return err == nil && deleted.Error() == nil && deleted["records"][0].LowWatermark > 8
		})
	}
}

func (x fullDiskTest) retained() func() {
	x.must(x.brokers[1].meta.CreateTopic(x.ctx, wire.CreateTopic{Name: "readings", Partitions: 1, Replicas: 3}))
	connect := func() *mqtttest.Client {
		c := mqttDialer{t: x.t}.tcp(x.brokers[1])
		c.Connect(packet.Login{})
		return c
	}
	retain := func(value string) packet.Packet {
		m := mqtttest.Message("meters/7", value, 1)
		m.Retain = true
		return m
	}
	connect().Publish(retain("stored"))
	return func() {
		meter := connect()
		meter.Send(retain("refused"))
		meter.Ping()
		connect().Publish(retain(""))
		meter.ExpectEnd(packet.ServerBusy)
	}
}
