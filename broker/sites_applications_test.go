package broker

import (
	"bytes"
	"context"
	"errors"
	"io"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kversion"

	"github.com/trunkline/trunkline/broker/internal/listener/mqtt/mqtttest"
	"github.com/trunkline/trunkline/broker/internal/listener/mqtt/packet"
	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/client/archive"
	"github.com/trunkline/trunkline/internal/archive/promotion"
	"github.com/trunkline/trunkline/protocol"
)

// survivor is an application whose client outlives the changes of sites.
type survivor struct {
	*siteWorld
	*client.Client
	ctx             context.Context
	active, standby testSite
}

func newSurvivor(t *testing.T, size int, changes ...func(*Config)) *survivor {
	w, a, b := twoSites(t, size, changes...)
	ctx, cancel := context.WithTimeout(t.Context(), 5*soon)
	t.Cleanup(cancel)
	return &survivor{w, w.connect(w.all), ctx, a, b}
}

// lose forces a promotion that loses whatever f does.
func (s *survivor) lose(f func()) {
	s.awaitCopied(s.active, s.standby)
	s.active.setStore(false)
	f()
	s.active.stop()
	s.active, s.standby = s.standby, s.active
	s.promote(promotion.Options{Site: s.active[0].cfg.Archive.Site, Force: true})
}

func (s *survivor) ok(_ any, err error) {
	s.t.Helper()
	require.NoError(s.t, err)
}

// send publishes each word as a value whose key is its first letter.
func (s *survivor) send(topic, words string) (last client.Receipt) {
	for word := range strings.FieldsSeq(words) {
		var err error
		last, err = s.Publish(s.ctx, topic, client.Record{Key: []byte(word[:1]), Value: []byte(word)})
		require.NoError(s.t, err)
	}
	return last
}

func (s *survivor) read(topic string, from client.Start, opts ...client.ReaderOption) string {
	r, err := s.Reader(s.ctx, topic, append(opts, client.StartAt(from), client.StopAtEnd())...)
	require.NoError(s.t, err)
	defer r.Close(s.ctx)
	var words []string
	for m, err := r.Receive(s.ctx); !errors.Is(err, io.EOF); m, err = r.Receive(s.ctx) {
		require.NoError(s.t, err)
		words = append(words, string(m.Value))
	}
	return strings.Join(words, " ")
}

// work finishes the jobs that arrive within some seconds. It rejects those that end with "!".
func (s *survivor) work(topic string, opts ...client.WorkerOption) string {
	w, err := s.Worker(s.ctx, topic, "workers", opts...)
	require.NoError(s.t, err)
	ctx, cancel := context.WithTimeout(s.ctx, 2*time.Second)
	defer cancel()
	var words []string
	for j, err := w.Receive(ctx); err == nil; j, err = w.Receive(ctx) {
		if words = append(words, string(j.Value)); bytes.HasSuffix(j.Value, []byte("!")) {
			require.NoError(s.t, w.Reject("marked", j))
		} else {
			require.NoError(s.t, w.Ack(j))
		}
	}
	require.NoError(s.t, w.Close(s.ctx))
	return strings.Join(words, " ")
}

// consume acknowledges the next record of an exclusive subscription.
func (s *survivor) consume(topic string) string {
	sub, err := s.Subscribe(s.ctx, topic, "audit")
	require.NoError(s.t, err)
	m, err := sub.Receive(s.ctx)
	require.NoError(s.t, err)
	require.NoError(s.t, errors.Join(sub.Ack(m), sub.Close(s.ctx)))
	return string(m.Value)
}

func (s *survivor) bucket(name string) *client.Bucket {
	s.ok(s.Admin().EnsureBucket(s.ctx, name, client.BucketSpec{}))
	b, err := s.Bucket(s.ctx, name)
	require.NoError(s.t, err)
	return b
}

func (s *survivor) copyTopic(from, to string) {
	dir := filepath.Join(s.t.TempDir(), "export")
	s.ok(archive.Export(s.ctx, s.Client, from, dir, archive.ExportOptions{}))
	for range 2 {
		r, err := archive.Import(s.ctx, s.Client, dir, archive.ImportOptions{Topic: to, Subscriptions: true})
		require.NoError(s.t, err)
		require.True(s.t, r.Held)
	}
	require.NoError(s.t, s.Admin().ResumeTopic(s.ctx, to))
}

func TestWhatWasCreatedInTheLostTimeStaysFenced(t *testing.T) {
	simulate(t, func(t *testing.T) {
		s := newSurvivor(t, 3)
		named := func(name string) *client.Producer {
			p, err := s.Producer(s.ctx, "calls", client.WithProducerName(name))
			require.NoError(t, err)
			return p
		}
		lock := func() *client.Lock {
			l, err := s.bucket("locks").Lock(s.ctx, "leader")
			require.NoError(t, err)
			return l
		}
		var zombie *client.Producer
		var lost *client.Lock
		kept := named("kept")
		s.lose(func() { zombie, lost = named("lost"), lock() })
		require.Greater(t, lock().Token(), lost.Token())
		require.Error(t, lost.Err())
		s.ok(kept.Publish(s.ctx, client.Record{}))
		s.ok(named("lost").Publish(s.ctx, client.Record{}))
		_, err := zombie.Publish(s.ctx, client.Record{})
		require.ErrorIs(t, err, protocol.ErrProducerFenced)

		s.standby.setStore(true)
		s.standby.start()
		s.standby.awaitFollowing()
		s.ok(s.bucket("locks").Put(s.ctx, "key", []byte("value")))
		s.promote(promotion.Options{Site: "a"})
		s.ok(s.bucket("locks").Get(s.ctx, "key"))
		status, err := s.connect(s.standby).Admin().ClusterStatus(s.ctx)
		require.NoError(t, err)
		require.True(t, status[0].LostSince.Before(status[0].RecoveredAt))
	})
}

func TestKafkaConsumersSkipNothingOfATopicThatWasLost(t *testing.T) {
	simulateKafka(t, func(t *testing.T) {
		s := newSurvivor(t, 1, func(c *Config) { c.Kafka.Listen = free(t) })
		var k *kafkaSurvivors
		s.lose(func() {
			k = newKafkaSurvivors(s.siteWorld, "late", "delete", kversion.V2_7_0()) // it has no topic IDs
			require.NoError(t, k.produce(k.producer, "lost"))
			k.poll(k.reader, "lost")
			k.reader.PauseFetchTopics("late")
		})
		s.ok(s.Admin().CreateTopic(s.ctx, "late", client.TopicSpec{}))
		last := s.send("late", "a b c")
		k.reader.ResumeFetchTopics("late")
		require.Equal(t, []string{"truncated", "a", "b", "c"}, k.poll(k.reader, "c"))

		admin := kadm.NewClient(k.client())
		starts, err := admin.ListStartOffsets(s.ctx, "late")
		require.NoError(t, err)
		require.EqualValues(t, last.Offset-2, starts["late"][0].Offset, "tools subtract it from the end")
		for _, below := range []int64{5, int64(last.Offset)} {
			deleted, err := admin.DeleteRecords(s.ctx, kadm.Offsets{"late": {0: {Topic: "late", At: below}}})
			require.NoError(t, errors.Join(err, deleted.Error()))
		}
		require.Equal(t, "c", s.read("late", client.Earliest()))

		k = newKafkaSurvivors(s.siteWorld, "later", "compact", kversion.Stable())
		k.begin(k.transactor, "first")
		require.NoError(t, k.transactor.EndTransaction(s.ctx, kgo.TryCommit))
		require.Equal(t, []string{"first"}, k.poll(k.member, "first"))
		require.NoError(t, k.member.CommitUncommittedOffsets(s.ctx))
	})
}

func TestQueuesAndTheirExportsCrossAGap(t *testing.T) {
	for _, queueRetention := range []bool{false, true} {
		simulate(t, func(t *testing.T) {
			s := newSurvivor(t, 1)
			s.ok(s.Admin().CreateTopic(s.ctx, "dead", client.TopicSpec{}))
			for _, name := range []string{"jobs", "empty"} {
				s.ok(s.Admin().CreateTopic(s.ctx, name, client.TopicSpec{TopicConfig: client.TopicConfig{QueueRetention: queueRetention}}))
			}
			s.send("jobs", "a1 a2!")
			late, err := s.Publish(s.ctx, "jobs", client.Record{Value: []byte("late"), DeliverAfter: time.Hour})
			require.NoError(t, err)
			require.Equal(t, "a1", s.consume("jobs"))
			require.Equal(t, "a1 a2!", s.work("jobs", client.WithPolicy(client.JobPolicy{Ordered: true, DeadLetterTopic: "dead"})))
			s.send("jobs", "a3!")
			s.lose(func() {
				s.send("jobs", "a4!")
				require.Equal(t, "a3! a4!", s.work("jobs"))
			})
			s.send("jobs", "a5")
			require.Equal(t, "a3! a5", s.work("jobs"))
			require.Equal(t, "a2! a3!", s.read("dead", client.Earliest()))
			require.NoError(t, s.CancelMessage(s.ctx, "jobs", s.send("jobs", "a6 a7").ID()))
			for _, to := range []string{"empty", "new"} {
				s.copyTopic("jobs", to)
				require.Equal(t, "a6", s.work(to))
				require.Equal(t, "a2!", s.consume(to))
			}
			require.NoError(t, s.RescheduleMessage(s.ctx, "jobs", late.ID(), time.Now()))
			s.ok(s.Admin().ResendDeadLetters(s.ctx, "dead", func(*client.DeadLetter) (bool, error) { return true, nil }))
			require.ElementsMatch(t, []string{"late", "a6", "a2!", "a3!"}, strings.Fields(s.work("jobs")))
			s.ok(s.Admin().SeekSubscription(s.ctx, "jobs", "workers", client.Seek{To: client.Earliest()}))
			moves, err := s.Admin().SeekSubscription(s.ctx, "jobs", "workers", client.Seek{To: client.Latest()})
			require.NoError(t, err)
			require.InDelta(t, 8, moves[0].Discarded, 1)
		})
	}
}

func TestKeysAndObjectsCrossAGap(t *testing.T) {
	simulate(t, func(t *testing.T) {
		s := newSurvivor(t, 1, func(c *Config) { c.MQTT.Listen = free(t) })
		s.ok(s.Admin().CreateTopic(s.ctx, "log", client.TopicSpec{}))
		files := s.bucket("files")
		s.bucket("empty")
		s.ok(files.PutObject(s.ctx, "old", strings.NewReader("old")))
		s.send("log", "a1 b1")
		var during time.Time
		s.lose(func() {
			during = time.Now()
			s.send("log", "b2")
			s.ok(files.PutObject(s.ctx, "old", strings.NewReader("lost")))
		})
		require.Empty(t, s.read("log", client.AtTime(during)))
		s.send("log", "a3")
		require.Equal(t, "a3", s.read("log", client.AtTime(during)))
		require.Equal(t, "a1 a3", s.read("log", client.Earliest(), client.WithKeys(client.Key("a"))))
		s.ok(s.Admin().AlterTopic(s.ctx, "log", client.TopicChange{LogCompaction: new(true)}))
		time.Sleep(time.Second)
		require.Equal(t, "b1 a3", s.read("log", client.LatestPerKey()))

		s.ok(files.PutObject(s.ctx, "new", strings.NewReader("new")))
		s.copyTopic("files", "empty")
		for _, name := range []string{"old", "new"} {
			r, err := s.bucket("empty").GetObject(s.ctx, name)
			require.NoError(t, err)
			content, err := io.ReadAll(r)
			require.NoError(t, errors.Join(err, r.Close()))
			require.Equal(t, name, string(content))
		}

		// The topics of MQTT are created only now, so they begin with a gap.
		c, m := mqttDialer{t: t}.tcp(s.active[0].broker.Load()), mqtttest.Message("state", "on", 1)
		c.Connect(packet.Login{ClientID: []byte("device")}, packet.Property{ID: packet.SessionExpiry, Number: 3600})
		m.Retain = true
		c.Publish(m)
		c.Subscribe("state", 0)
		c.ExpectMessage("state", "on")
	})
}
