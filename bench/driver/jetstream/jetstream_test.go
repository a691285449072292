package jetstream_test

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
	"github.com/trunkline/trunkline/bench/driver/jetstream"
)

func TestMain(m *testing.M) {
	if os.Getenv("TRUNKBENCH_PEERS") == "" {
		peers, err := filepath.Abs("../../../bin/peers")
		if err != nil {
			panic(err)
		}
		_ = os.Setenv("TRUNKBENCH_PEERS", peers)
	}
	goleak.VerifyTestMain(m)
}

// open starts three nodes, which end with the test.
func open(t *testing.T, profile string) driver.System {
	t.Helper()
	if err := (jetstream.Driver{}).Installed(); err != nil {
		t.Skip(err)
	}
	sys, err := jetstream.Driver{}.Open(drivertest.Within(t, 20*time.Second), driver.Options{Profile: profile, Nodes: 3, Dir: t.TempDir()})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, sys.Close(context.Background())) })
	return sys
}

// consume joins a subscription until the test ends.
func consume(t *testing.T, sys driver.System, topic, subscription string) *drivertest.Inbox {
	t.Helper()
	box := &drivertest.Inbox{}
	c := box.Join(t, drivertest.Within(t, 10*time.Second), sys, driver.ConsumerOptions{Topic: topic, Subscription: subscription})
	t.Cleanup(func() { require.NoError(t, c.Close(drivertest.Within(t, 5*time.Second))) })
	return box
}

func TestBothProfilesPublishAndConsume(t *testing.T) {
	for _, profile := range (jetstream.Driver{}).Profiles() {
		t.Run(profile.Name, func(t *testing.T) {
			sys := open(t, profile.Name)
			require.Equal(t, "2.15.2", sys.About().Version)
			require.Equal(t, profile.Name == "fsync-always", sys.About().Durable)
			ctx := drivertest.Within(t, 15*time.Second)
			topic := driver.Topic{Name: "work", Partitions: 3, Replicas: 3, Subscriptions: []string{"a", "b"}, Members: 1}
			require.NoError(t, sys.CreateTopic(ctx, topic))
			require.ErrorContains(t, sys.CreateTopic(ctx, topic), "taken")
			a, b := consume(t, sys, "work", "a"), consume(t, sys, "work", "b")
			p, err := sys.Producer(ctx, driver.ProducerOptions{Topic: "work"})
			require.NoError(t, err)
			var s drivertest.Sender
			s.Send(ctx, p, 1000)
			require.NoError(t, p.Close(ctx))
			acked, err := s.Answers()
			require.Len(t, acked, 1000, "%v", err)
			require.Zero(t, a.Await(t, 1000).Late)
			require.Zero(t, b.Await(t, 1000).Late)
			drivertest.RequireRefuses(t, p)
		})
	}
}

func TestGoesOnWhenALeaderDies(t *testing.T) {
	sys := open(t, "default")
	ctx := drivertest.Within(t, 30*time.Second)
	require.NoError(t, sys.CreateTopic(ctx, driver.Topic{Name: "work", Partitions: 3, Replicas: 3, Subscriptions: []string{"a"}, Members: 1}))
	got := consume(t, sys, "work", "a")
	p, err := sys.Producer(ctx, driver.ProducerOptions{Topic: "work", Retry: true, MaxInFlight: 100})
	require.NoError(t, err)
	var s drivertest.Sender
	s.Send(ctx, p, 500)
	victim := drivertest.Busiest(t, sys, "work")
	require.NoError(t, sys.Kill(ctx, victim))
	begin := time.Now()
	s.Send(ctx, p, 1000) // blocks until the new leaders take what the old one had
	t.Logf("with node %d dead 1000 messages took %v", victim, time.Since(begin))
	require.NoError(t, sys.Start(ctx, victim))
	s.Send(ctx, p, 500)
	require.NoError(t, p.Close(ctx))
	acked, err := s.Answers()
	require.Len(t, acked, 2000, "%v", err)
	got.Await(t, 2000)
	leaders, err := sys.Leaders(ctx, "work")
	require.NoError(t, err)
	require.NotContains(t, leaders, 0)
}

func TestClusterOfSomebodyElse(t *testing.T) {
	own := open(t, "default")
	var addrs []string
	for _, n := range own.Nodes() {
		addrs = append(addrs, n.Addr)
	}
	ctx := drivertest.Within(t, 10*time.Second)
	sys, err := jetstream.Driver{}.Open(ctx, driver.Options{Profile: "default", Addrs: addrs})
	require.NoError(t, err)
	require.Empty(t, sys.Nodes())
	require.ErrorIs(t, sys.Kill(ctx, 1), driver.ErrNotOurs)
	require.NoError(t, sys.CreateTopic(ctx, driver.Topic{Name: "work", Partitions: 1, Replicas: 3}))
	leaders, err := sys.Leaders(ctx, "work")
	require.NoError(t, err)
	require.NotZero(t, leaders[0])
	require.NoError(t, sys.DeleteTopic(ctx, "work"))
	_, err = sys.Leaders(ctx, "work")
	require.ErrorContains(t, err, "there is none")
	require.NoError(t, sys.Close(ctx))
}

func TestRefusesWhatItCannotRun(t *testing.T) {
	_, err := jetstream.Driver{}.Open(t.Context(), driver.Options{Profile: "fast", Dir: t.TempDir()})
	require.ErrorContains(t, err, "no profile")
	_, err = jetstream.Driver{}.Open(t.Context(), driver.Options{Nodes: 3, Dir: t.TempDir(), Binary: "/nowhere/nats-server"})
	require.ErrorIs(t, err, driver.ErrNotInstalled)
	require.ErrorContains(t, err, "make peers")
}
