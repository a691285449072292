package trunkline

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/trunkline/trunkline/bench/driver"
	"github.com/trunkline/trunkline/bench/driver/drivertest"
	"github.com/trunkline/trunkline/internal/commands"
)

// daemon is the trunklined of the tests.
var daemon string

func TestMain(m *testing.M) { os.Exit(run(m)) }

func run(m *testing.M) int {
	dir, err := os.MkdirTemp("", "trunkline-driver-")
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	defer os.RemoveAll(dir)
	bin, err := commands.Build(dir, "trunklined")
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	daemon = filepath.Join(bin, "trunklined")
	return m.Run()
}

// open starts three brokers that end with the test, which must leave no goroutine.
func open(t *testing.T) driver.System {
	t.Helper()
	ignore := goleak.IgnoreCurrent()
	ctx := drivertest.Within(t, time.Minute)
	dir := filepath.Join(t.TempDir(), "nodes")
	s, err := Driver{}.Open(ctx, driver.Options{Nodes: 3, Dir: dir, Binary: daemon})
	require.NoError(t, err)
	t.Cleanup(func() {
		require.NoError(t, s.Close(context.Background()))
		require.NoDirExists(t, dir)
		http.DefaultClient.CloseIdleConnections() // of the health checks
		goleak.VerifyNone(t, ignore)
	})
	return s
}

// TestThreeBrokers shares one cluster, because starting it costs more than the tests do. The kill comes last.
func TestThreeBrokers(t *testing.T) {
	s := open(t)
	t.Run("application publishes", func(t *testing.T) { applicationPublishes(t, s) })
	t.Run("a running cluster", func(t *testing.T) { useRunningCluster(t, s) })
	t.Run("publish and consume through a kill", func(t *testing.T) { publishAndConsumeThroughAKill(t, s) })
}

func publishAndConsumeThroughAKill(t *testing.T, s driver.System) {
	ctx := drivertest.Within(t, 50*time.Second)
	about := s.About()
	require.NotEmpty(t, about.Version)
	require.NoError(t, s.CreateTopic(ctx, driver.Topic{Name: "work", Partitions: 4, Replicas: 3, Subscriptions: []string{"all"}}))
	require.Error(t, s.CreateTopic(ctx, driver.Topic{Name: "work", Partitions: 4, Replicas: 3}))
	leaders, err := s.Leaders(ctx, "work")
	require.NoError(t, err)
	require.Len(t, leaders, 4)
	require.NotContains(t, leaders, 0)
	_, err = s.Leaders(ctx, "none")
	require.ErrorContains(t, err, "none")

	var box drivertest.Inbox
	c := box.Join(t, ctx, s, driver.ConsumerOptions{Topic: "work", Subscription: "all"})
	p, err := s.Producer(ctx, driver.ProducerOptions{Topic: "work", MaxInFlight: 100, Retry: true})
	require.NoError(t, err)

	sender := drivertest.Sender{Shape: func(n int, m *driver.Message) {
		switch n % 3 {
		case 0:
			m.Partition = int32(n % 4)
		case 1:
			m.Key = []byte("alice")
		}
	}}
	sender.Publish(t, drivertest.Within(t, 30*time.Second), p, 1000)
	victim := leaders[0]
	require.NoError(t, s.Kill(ctx, victim))
	require.Zero(t, s.Nodes()[victim-1].PID)
	sender.Shape = drivertest.InTurn(4)
	acks := sender.Publish(t, drivertest.Within(t, 30*time.Second), p, 1000)
	box.Await(t, 2000)
	require.NoError(t, s.Start(ctx, victim))
	require.NotZero(t, s.Nodes()[victim-1].PID)
	require.NoError(t, p.Close(ctx))
	require.NoError(t, c.Close(ctx))
	require.Equal(t, drivertest.Got{Places: acks}, box.Await(t, 2000), "once, and acknowledged where it was delivered from")
	for n := range 1000 {
		if n%3 == 0 {
			require.Equal(t, int32(n%4), acks[n].Partition)
		}
	}
	require.NoError(t, s.DeleteTopic(ctx, "work"))
}

func useRunningCluster(t *testing.T, own driver.System) {
	file := own.(*system).cluster.Context()
	ctx := drivertest.Within(t, 30*time.Second)
	s, err := Driver{}.Open(ctx, driver.Options{Addrs: []string{file}})
	require.NoError(t, err)
	require.Empty(t, s.Nodes())
	require.ErrorIs(t, s.Kill(ctx, 1), driver.ErrNotOurs)
	require.NoError(t, s.CreateTopic(ctx, driver.Topic{Name: "one", Partitions: 1, Replicas: 3}))
	p, err := s.Producer(ctx, driver.ProducerOptions{Topic: "one", MaxInFlight: 1})
	require.NoError(t, err)
	acks := new(drivertest.Sender).Publish(t, ctx, p, 20)
	for n, a := range acks {
		require.Equal(t, driver.Ack{Partition: 0, Offset: int64(n)}, a)
	}
	require.NoError(t, p.Close(ctx))
	drivertest.RequireRefuses(t, p)
	require.NoError(t, s.Close(ctx))
	require.NotZero(t, own.Nodes()[0].PID)
}

func TestOpenThatCannot(t *testing.T) {
	ctx := drivertest.Within(t, 10*time.Second)
	_, err := Driver{}.Open(ctx, driver.Options{Nodes: 3, Dir: t.TempDir(), Binary: "/none/trunklined"})
	require.ErrorIs(t, err, driver.ErrNotInstalled)
	_, err = Driver{}.Open(ctx, driver.Options{Profile: "fast"})
	require.ErrorContains(t, err, "no profile")
	require.ErrorIs(t, Driver{}.Installed(), driver.ErrNotInstalled, "beside the test binary is none")
	dir := filepath.Join(t.TempDir(), "nodes")
	_, err = Driver{}.Open(ctx, driver.Options{Nodes: 3, Dir: dir, Binary: "/bin/false"})
	require.ErrorContains(t, err, "broker")
	require.NoDirExists(t, dir)
}
