package broker

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trunkline/trunkline/broker/internal/cluster/meta"
	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/client/archive"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/attr"
	"github.com/trunkline/trunkline/protocol/wire"
)

// restoreTest exports and imports the topics of a cluster.
type restoreTest struct {
	*testing.T
	ctx context.Context
	c   *client.Client
}

func newRestoreTest(t *testing.T, c *client.Client) (restoreTest, context.Context) {
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
	t.Cleanup(cancel)
	return restoreTest{t, ctx, c}, ctx
}

func (r restoreTest) ok(_ any, err error) {
	r.Helper()
	require.NoError(r, err)
}

func (r restoreTest) create(topic string, c client.TopicConfig) {
	r.ok(r.c.Admin().CreateTopic(r.ctx, topic, client.TopicSpec{TopicConfig: c}))
}

func (r restoreTest) export(topic string) (dir string) {
	dir = r.TempDir()
	r.ok(archive.Export(r.ctx, r.c, topic, dir, archive.ExportOptions{}))
	return dir
}

func (r restoreTest) importAs(dir, topic string) *archive.Imported {
	result, err := archive.Import(r.ctx, r.c, dir, archive.ImportOptions{Topic: topic, Subscriptions: true})
	require.NoError(r, err)
	return result
}

func (r restoreTest) read(topic string) (all []*client.Message) {
	reader, err := r.c.Reader(r.ctx, topic, client.StartAt(client.Earliest()), client.StopAtEnd())
	require.NoError(r, err)
	defer reader.Close(r.ctx)
	for m, err := range reader.Messages(r.ctx) {
		require.NoError(r, err)
		all = append(all, m)
	}
	return all
}

func (r restoreTest) describe(topic string) client.PartitionDescription {
	d, err := r.c.Admin().DescribeTopic(r.ctx, topic)
	require.NoError(r, err)
	return d.Partitions[0]
}

func (r restoreTest) finishJobs(topic string, n int) (offsets []protocol.Offset) {
	w, err := r.c.Worker(r.ctx, topic, "work", client.StartAt(client.Earliest()), client.WithPrefetch(1))
	require.NoError(r, err)
	for range n {
		j, err := w.Receive(r.ctx)
		require.NoError(r, err)
		require.NoError(r, w.Ack(j))
		offsets = append(offsets, j.Offset)
	}
	require.NoError(r, w.Close(r.ctx))
	return offsets
}

func (r restoreTest) subscribe(topic, subscription string, at protocol.Offset) {
	s, err := r.c.Subscribe(r.ctx, topic, subscription, client.StartAt(client.AtOffsets(map[protocol.Partition]protocol.Offset{0: at})))
	require.NoError(r, err)
	require.NoError(r, s.Close(r.ctx))
}

func (r restoreTest) cursors(topic string) map[string]protocol.Offset {
	states, err := r.c.Admin().Subscriptions(r.ctx, topic)
	require.NoError(r, err)
	all := map[string]protocol.Offset{}
	for _, s := range states {
		all[s.Subscription] = s.Cursor
	}
	return all
}

func TestARestoredTopicDoesNotActUntilItIsResumed(t *testing.T) {
	simulate(t, func(t *testing.T) {
		q := newRetainedQueue(t, 1)
		r, ctx := newRestoreTest(t, q.c)
		r.create("texts", client.TopicConfig{})
		r.create("receipts", client.TopicConfig{})
		r.create("calls", client.TopicConfig{Retention: 30 * time.Second})
		r.create("cache", client.TopicConfig{Compacted: true, Retention: 30 * time.Second})
		r.finishJobs("texts", 0)
		for _, valid := range []time.Duration{30 * time.Second, 24 * time.Hour} {
			r.ok(r.c.Publish(ctx, "texts", client.Record{Value: []byte("v"), ReceiptTo: "receipts", ExpiresAt: time.Now().Add(valid)}))
		}
		dirs := map[string]string{"texts": r.export("texts")}
		for _, topic := range []string{"calls", "cache"} {
			r.ok(r.c.Publish(ctx, topic, client.Record{Key: []byte("k"), Value: []byte("v")}))
			dirs[topic] = r.export(topic)
		}
		r.finishJobs("texts", 2)
		time.Sleep(80 * time.Second)
		for topic, dir := range dirs {
			require.True(t, r.importAs(dir, topic+"-old").Held)
		}
		q.close(1)
		q.start(q.config(1))()
		r.c = q.sdk(ctx)
		defer r.c.Close(ctx)
		w, err := r.c.Worker(ctx, "texts-old", "work")
		require.NoError(t, err)
		defer w.Close(ctx)
		go func() {
			if j, err := w.Receive(ctx); err == nil {
				_ = w.Ack(j) // the count of receipts shows a failure
			}
		}()
		time.Sleep(80 * time.Second)

		cache, err := r.c.Bucket(ctx, "cache-old")
		require.NoError(t, err)
		r.ok(cache.Get(ctx, "k"))
		require.Len(t, r.read("receipts"), 2)
		require.Len(t, r.read("calls-old"), 1)
		require.Zero(t, r.cursors("texts-old")["work"])
		for topic := range dirs {
			require.Equal(t, wire.RestoreEnded, r.describe(topic+"-old").Hold)
			_, err := r.c.Publish(ctx, topic+"-old", client.Record{Key: []byte("k"), Value: []byte("new")})
			require.ErrorContains(t, err, "topic resume")
			require.NoError(t, r.c.Admin().ResumeTopic(ctx, topic+"-old"))
			require.Zero(t, r.describe(topic+"-old").Hold)
		}

		_, err = cache.Get(ctx, "k")
		require.ErrorIs(t, err, client.ErrKeyNotFound)
		time.Sleep(80 * time.Second)
		require.Len(t, r.read("receipts"), 4)
		require.Empty(t, r.read("calls-old"))
		r.ok(cache.Put(ctx, "k", []byte("new")))
	})
}

func TestARestoreMovesTheSubscriptionsOfARecreatedTopic(t *testing.T) {
	simulate(t, func(t *testing.T) {
		r, ctx := newRestoreTest(t, newRetainedQueue(t, 3).c)
		create := func() {
			r.create("calls", client.TopicConfig{QueueRetention: true})
			r.subscribe("calls", "billing", 0)
			r.finishJobs("calls", 0)
		}
		create()
		for range 5 {
			r.ok(r.c.Publish(ctx, "calls", client.Record{Value: []byte("old")}))
		}
		r.finishJobs("calls", 3)
		r.ok(r.c.Admin().SeekSubscription(ctx, "calls", "billing", client.Seek{To: client.AtOffset(2)}))
		time.Sleep(20 * time.Second)
		dir := r.export("calls")
		require.NoError(t, r.c.Admin().DeleteTopic(ctx, "calls"))
		create()

		require.True(t, r.importAs(dir, "calls").Held, "the original may have finished more jobs")
		require.Equal(t, map[string]protocol.Offset{"billing": 2, "work": 3}, r.cursors("calls"))
		require.NoError(t, r.c.Admin().ResumeTopic(ctx, "calls"))
		added, err := r.c.Publish(ctx, "calls", client.Record{Value: []byte("new")})
		require.NoError(t, err)
		require.Equal(t, []protocol.Offset{3, 4, added.Offset}, r.finishJobs("calls", 3))
		require.Greater(t, added.Offset, protocol.Offset(50_000_000_000))

		s, err := r.c.Subscribe(ctx, "calls", "billing")
		require.NoError(t, err)
		for range 4 {
			m, err := s.Receive(ctx)
			require.NoError(t, err)
			require.NoError(t, s.Ack(m))
		}
		require.NoError(t, s.Close(ctx))
		time.Sleep(20 * time.Second)
		require.Equal(t, added.Offset+1, r.describe("calls").Start, "queue retention passes the gap")
	})
}

func TestARestoreIntoARecoveredClusterIssuesNoOffsetTwice(t *testing.T) {
	simulate(t, func(t *testing.T) {
		s := newSurvivor(t, 3)
		r, ctx := newRestoreTest(t, s.Client)
		r.create("orders", client.TopicConfig{})
		publish := func() protocol.Offset {
			receipt, err := r.c.Publish(ctx, "orders", client.Record{Value: []byte("v")})
			require.NoError(t, err)
			return receipt.Offset
		}
		publish()
		publish()
		r.finishJobs("orders", 1)
		r.subscribe("orders", "billing", 1)
		s.lose(func() {})
		last := publish()
		dir := r.export("orders")
		require.NoError(t, r.c.Admin().DeleteTopic(ctx, "orders"))
		for range 2 {
			r.importAs(dir, "orders")
		}
		require.NoError(t, r.c.Admin().ResumeTopic(ctx, "orders"))
		restored, p := r.read("orders"), r.describe("orders")
		require.Len(t, restored, 3)
		require.Greater(t, restored[0].Offset, last)
		require.EqualValues(t, 3, p.Gaps.Count(p.Start, p.Next))
		require.Equal(t, restored[1].Offset, r.cursors("orders")["billing"])
		require.Equal(t, []protocol.Offset{restored[1].Offset, restored[2].Offset}, r.finishJobs("orders", 2))
	})
}

func TestAnExportFromBeforeARecoveryFillsATopicThatHasNeverRun(t *testing.T) {
	simulate(t, func(t *testing.T) {
		s := newSurvivor(t, 1, func(c *Config) { c.machine.BeginAsleep = true })
		r, ctx := newRestoreTest(t, s.Client)
		r.create("orders", client.TopicConfig{})
		s.send("orders", "a b")
		dir := r.export("orders")
		s.lose(func() {})
		last := s.send("orders", "c").Offset
		require.NoError(t, r.c.Admin().DeleteTopic(ctx, "orders"))
		r.create("orders", client.TopicConfig{})
		r.importAs(dir, "orders")
		restored := r.read("orders")
		require.Len(t, restored, 2)
		require.Greater(t, restored[0].Offset, last)
	})
}

func TestAHeldTopicSleeps(t *testing.T) {
	simulate(t, func(t *testing.T) {
		s := newSleepyCluster(t)
		r, ctx := newRestoreTest(t, s.c)
		s.create("calls", client.TopicConfig{})
		s.send("calls", 0)
		r.importAs(r.export("calls"), "copy")
		topic, _ := s.any().meta.Image().TopicNamed("copy")
		s.await("asleep", s.sleepsAt(protocol.TopicPartition{Topic: topic.ID}, 0, 1))
		require.Equal(t, wire.RestoreEnded, r.describe("copy").Hold)
		require.NoError(t, r.c.Admin().ResumeTopic(ctx, "copy"))
		s.send("copy", 1)
	})
}

func TestARestoreKeepsKafkaGroupsThatReadAnotherTopic(t *testing.T) {
	simulateKafka(t, func(t *testing.T) {
		q := newRetainedQueue(t, 1)
		r, ctx := newRestoreTest(t, q.c)
		r.create("calls", client.TopicConfig{})
		r.ok(r.c.Publish(ctx, "calls", client.Record{Value: []byte("v")}))
		member := recordsClient(t, q.any(), kgo.ConsumerGroup("billing"), kgo.ConsumeTopics("calls"))
		require.NoError(t, member.PollFetches(ctx).Err())
		require.NoError(t, member.CommitUncommittedOffsets(ctx))
		dir := r.export("calls")
		require.Equal(t, 1, r.importAs(dir, "calls-old").GroupOffsets)

		require.NoError(t, r.c.Admin().DeleteTopic(ctx, "calls"))
		r.create("calls", client.TopicConfig{})
		_, err := archive.Import(ctx, r.c, dir, archive.ImportOptions{Subscriptions: true})
		require.ErrorIs(t, err, client.ErrInUse)
		p := r.describe("calls")
		require.Zero(t, p.Next)
		require.Zero(t, p.Hold)
	})
}

func TestARestoreGivesAManagerNoRightsOnOtherTopics(t *testing.T) {
	simulateSharedTopic(t, 1, meta.LevelRelease05, func(s *sharedTopic) {
		r, ctx := newRestoreTest(s.T, s.operator)
		r.create("texts", client.TopicConfig{})
		r.create("receipts", client.TopicConfig{})
		r.ok(r.c.Publish(ctx, "texts", client.Record{Value: []byte("v"), ReceiptTo: "receipts"}))
		manager := s.app("manager", client.Rule{Role: protocol.RoleManage, Topics: "copy"})
		r.ok(archive.Import(ctx, manager, r.export("texts"), archive.ImportOptions{Topic: "copy", AllowRenamedHeaders: true}))
		copied := r.read("copy")[0]
		require.Empty(s, copied.ReceiptTo)
		require.Contains(s, fmt.Sprint(copied.Headers), "refused-"+strings.TrimPrefix(attr.ReceiptTo, attr.Prefix))
		require.Error(s, manager.Admin().ResumeTopic(ctx, "texts"))
	})
}
