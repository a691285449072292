package kafka

import (
	"context"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/trunkline/trunkline/bench/driver"
	"github.com/trunkline/trunkline/bench/driver/drivertest"
)

// jars returns the directory of the server's jars, or skips the test.
func jars(t *testing.T) string {
	t.Helper()
	dir := driver.PeersDir()
	if os.Getenv("TRUNKBENCH_PEERS") == "" {
		dir = filepath.Join("..", "..", "..", "bin", "peers")
	}
	dir, err := filepath.Abs(filepath.Join(dir, "kafka"))
	require.NoError(t, err)
	if err := installed(dir); err != nil {
		t.Skip(err)
	}
	return dir
}

// open starts three nodes that end with the test, without a goroutine left.
func open(t *testing.T, profile string) driver.System {
	t.Helper()
	from := jars(t)
	before := goleak.IgnoreCurrent()
	dir := filepath.Join(t.TempDir(), "kafka")
	require.NoError(t, os.Mkdir(dir, 0o700))
	begin := time.Now()
	s, err := Driver{}.Open(t.Context(), driver.Options{Profile: profile, Nodes: 3, Dir: dir, Binary: from})
	require.NoError(t, err)
	t.Logf("three nodes took %.1f s", time.Since(begin).Seconds())
	t.Cleanup(func() {
		require.NoError(t, s.Close(context.Background()))
		require.NoDirExists(t, dir)
		goleak.VerifyNone(t, before)
	})
	return s
}

func subscribe(t *testing.T, s driver.System, topic, subscription string, id int, box *drivertest.Inbox) driver.Consumer {
	t.Helper()
	return box.Join(t, t.Context(), s, driver.ConsumerOptions{Topic: topic, Subscription: subscription, ID: id})
}

// requireAll waits until an inbox has what was published, in order, and nothing else.
func requireAll(t *testing.T, box *drivertest.Inbox, acked drivertest.Places) {
	t.Helper()
	got := box.Await(t, len(acked))
	require.Equal(t, acked, got.Places)
	require.Zero(t, got.Late)
}

func TestPublishConsumeAndFailOver(t *testing.T) {
	s := open(t, "")
	about := s.About()
	require.Equal(t, "4.4.0", about.Version)
	require.False(t, about.Durable)
	require.Len(t, s.Nodes(), 3)

	topic := driver.Topic{Name: "orders", Partitions: 4, Replicas: 3, Subscriptions: []string{"a", "b"}}
	require.NoError(t, s.CreateTopic(t.Context(), topic))
	require.Error(t, s.CreateTopic(t.Context(), topic), "the name is taken")
	leaders, err := s.Leaders(t.Context(), topic.Name)
	require.NoError(t, err)
	require.Len(t, leaders, 4)
	require.NotContains(t, leaders, 0)

	a, b := &drivertest.Inbox{}, &drivertest.Inbox{}
	consumers := []driver.Consumer{
		subscribe(t, s, topic.Name, "a", 0, a), subscribe(t, s, topic.Name, "b", 0, b), subscribe(t, s, topic.Name, "b", 1, b),
	}
	producer, err := s.Producer(t.Context(), driver.ProducerOptions{Topic: topic.Name, Retry: true})
	require.NoError(t, err)
	var p drivertest.Sender
	p.Publish(t, t.Context(), producer, 500)
	p.Shape = drivertest.InTurn(4)
	acked := p.Publish(t, t.Context(), producer, 500)
	for i := 500; i < 1000; i++ {
		require.EqualValues(t, i%4, acked[i].Partition)
	}
	requireAll(t, a, acked)
	requireAll(t, b, acked)

	victim := drivertest.Busiest(t, s, topic.Name)
	require.NoError(t, s.Kill(t.Context(), victim))
	require.Zero(t, s.Nodes()[victim-1].PID)
	begin := time.Now()
	p.Publish(t, t.Context(), producer, 200)
	t.Logf("all partitions were written %.1f s after the kill", time.Since(begin).Seconds())
	begin = time.Now()
	require.NoError(t, s.Start(t.Context(), victim))
	t.Logf("the node was in sync %.1f s after its start", time.Since(begin).Seconds())
	acked = p.Publish(t, t.Context(), producer, 200)
	requireAll(t, a, acked)
	requireAll(t, b, acked)

	require.NoError(t, producer.Close(t.Context()))
	drivertest.RequireRefuses(t, producer)
	for _, c := range consumers {
		require.NoError(t, c.Close(t.Context()))
	}
	require.NoError(t, s.DeleteTopic(t.Context(), topic.Name))
	_, err = s.Leaders(t.Context(), topic.Name)
	require.Error(t, err)
}

func TestFlushProfileWithGivenAddressesAndOneInFlight(t *testing.T) {
	own := open(t, flushEach)
	require.True(t, own.About().Durable)
	s, err := Driver{}.Open(t.Context(), driver.Options{Profile: flushEach, Addrs: []string{own.Nodes()[0].Addr}})
	require.NoError(t, err)
	defer s.Close(t.Context())
	require.Empty(t, s.Nodes())
	require.Contains(t, s.About().Version, "v4.")
	require.ErrorIs(t, s.Kill(t.Context(), 1), driver.ErrNotOurs)

	topic := driver.Topic{Name: "many", Partitions: 256, Replicas: 3, Subscriptions: []string{"a"}}
	begin := time.Now()
	require.NoError(t, s.CreateTopic(t.Context(), topic))
	t.Logf("256 partitions took %.1f s", time.Since(begin).Seconds())
	producer, err := s.Producer(t.Context(), driver.ProducerOptions{Topic: topic.Name, MaxInFlight: 1})
	require.NoError(t, err)
	begin = time.Now()
	acked := (&drivertest.Sender{Shape: drivertest.InTurn(4)}).Publish(t, t.Context(), producer, 8)
	t.Logf("one message in flight: %.1f ms each", float64(time.Since(begin).Milliseconds())/8)
	require.NoError(t, producer.Close(t.Context()))

	r := &drivertest.Inbox{}
	c := subscribe(t, s, topic.Name, "a", 0, r)
	requireAll(t, r, acked)
	require.NoError(t, c.Close(t.Context()))

	again := &drivertest.Inbox{}
	c = subscribe(t, s, topic.Name, "a", 0, again)
	producer, err = s.Producer(t.Context(), driver.ProducerOptions{Topic: topic.Name})
	require.NoError(t, err)
	requireAll(t, again, (&drivertest.Sender{Next: 20}).Publish(t, t.Context(), producer, 10))
	require.NoError(t, producer.Close(t.Context()))
	require.NoError(t, c.Close(t.Context()))
	require.NoError(t, s.DeleteTopic(t.Context(), topic.Name))
}

// TestTheEqualOfTrunkline: with TLS, replicas reach each other, and a client that does not encrypt reaches nobody.
func TestTheEqualOfTrunkline(t *testing.T) {
	s := open(t, "tls-flush-lz4")
	require.Equal(t, "durable, encrypted, compressed", s.About().Work())
	topic := driver.Topic{Name: "secret", Partitions: 3, Replicas: 3, Subscriptions: []string{"a"}}
	require.NoError(t, s.CreateTopic(t.Context(), topic))
	producer, err := s.Producer(t.Context(), driver.ProducerOptions{Topic: topic.Name})
	require.NoError(t, err)
	acked := (&drivertest.Sender{Shape: drivertest.InTurn(3)}).Publish(t, t.Context(), producer, 300)
	require.NoError(t, producer.Close(t.Context()))
	r := &drivertest.Inbox{}
	c := subscribe(t, s, topic.Name, "a", 0, r)
	requireAll(t, r, acked)
	require.NoError(t, c.Close(t.Context()))

	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
	defer cancel()
	_, err = Driver{}.Open(ctx, driver.Options{Addrs: []string{s.Nodes()[0].Addr}})
	require.Error(t, err)
}

func TestNotInstalledIsSaid(t *testing.T) {
	_, err := Driver{}.Open(t.Context(), driver.Options{Nodes: 3, Dir: t.TempDir(), Binary: t.TempDir()})
	require.ErrorIs(t, err, driver.ErrNotInstalled)
	_, err = Driver{}.Open(t.Context(), driver.Options{Profile: "none", Nodes: 3, Dir: t.TempDir()})
	require.ErrorContains(t, err, "no profile")
}
