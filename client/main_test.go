package client_test

import (
	"cmp"
	"context"
	"crypto/tls"
	"flag"
	"fmt"
	"runtime"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"
	"pgregory.net/rapid"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/client/internal/fakebroker"
	"github.com/trunkline/trunkline/protocol"
)

// TestMain checks for goroutines left, and has each random test do fewer rounds than usual, since a round
// starts a cluster. The flag -rapid.checks overrides that.
func TestMain(m *testing.M) {
	if err := flag.Set("rapid.checks", "40"); err != nil {
		panic(err)
	}
	goleak.VerifyTestMain(m)
}

// patience bounds everything a test waits for.
const patience = 20 * time.Second

func within(t testing.TB) context.Context {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	t.Cleanup(cancel)
	return ctx
}

// tb is what *testing.T and *rapid.T have in common.
type tb interface {
	require.TestingT
	Helper()
	Cleanup(func())
	Logf(string, ...any)
}

// simulate runs test in simulated time, on a simulated network.
func simulate(t *testing.T, test func(*testing.T)) {
	t.Helper()
	defer emptyPools()
	synctest.Test(t, func(t *testing.T) {
		client.UseSimnet(t)
		test(t)
	})
}

// runSimulated is [testing.T.Run] with [simulate].
func runSimulated(t *testing.T, name string, test func(*testing.T)) {
	t.Helper()
	t.Run(name, func(t *testing.T) { simulate(t, test) })
}

// checkSimulated is [rapid.Check] with a simulation for each round.
func checkSimulated(t *testing.T, property func(*rapid.T)) {
	t.Helper()
	rapid.Check(t, func(t *rapid.T) {
		defer emptyPools()
		rapid.SyncTest(t, func(t *rapid.T) {
			client.UseSimnet(t)
			property(t)
		})
	})
}

// emptyPools empties every [sync.Pool], which takes two collections. Pooled zstd coders contain channels, and it is a
// fatal error to use a channel outside the synctest bubble that made it.
func emptyPools() {
	runtime.GC()
	runtime.GC()
}

func start(t tb, cfg fakebroker.Config) *fakebroker.Cluster {
	t.Helper()
	cfg.Nodes, cfg.Network = cmp.Or(cfg.Nodes, 3), client.Network
	c, err := fakebroker.New(cfg)
	require.NoError(t, err)
	t.Cleanup(c.Close)
	return c
}

func connect(t tb, fc *fakebroker.Cluster, opts ...client.Option) *client.Client {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	secure := fc.TLS()
	if testing.Short() { // the default, post-quantum key exchange is more than half of a handshake's cost
		secure.CurvePreferences = []tls.CurveID{tls.CurveP256}
	}
	c, err := client.Connect(ctx, fc.Addrs(), append([]client.Option{client.WithTLSConfig(secure)}, opts...)...)
	require.NoError(t, err)
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), patience)
		defer cancel()
		_ = c.Close(ctx)
	})
	return c
}

func value(i int) []byte { return fmt.Appendf(nil, "value-%06d", i) }

func record(p, i int) client.Record {
	return client.Record{Value: value(i), Partition: client.OnPartition(p)}
}

// values returns what a partition holds.
func values(fc *fakebroker.Cluster, topic string, p protocol.Partition) []string {
	var list []string
	for _, e := range fc.Log(topic, p) {
		list = append(list, e.Value)
	}
	return list
}

// sequence returns the values 0 to n-1.
func sequence(n int) []string {
	var list []string
	for i := range n {
		list = append(list, string(value(i)))
	}
	return list
}

// publish puts n records into a partition and waits for all.
func publish(t tb, p *client.Producer, partition, from, n int) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	errs := make(chan error, n)
	for i := range n {
		err := p.Send(ctx, record(partition, from+i), func(_ client.Receipt, err error) { errs <- err })
		require.NoError(t, err)
	}
	require.NoError(t, p.Flush(ctx))
	for range n {
		require.NoError(t, <-errs)
	}
}
