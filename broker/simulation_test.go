package broker

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"runtime"
	"runtime/debug"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"go.uber.org/goleak"

	"github.com/trunkline/trunkline/broker/internal/cluster/machine"
	"github.com/trunkline/trunkline/broker/internal/storage/storefs"
	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/simnet"
	"github.com/trunkline/trunkline/internal/sockets"
)

// testHost is the machine that all brokers and clients of a test share.
type testHost struct {
	machine.Machine
	ports, dirs int  // how many free and tempDir have handed out
	kafka       bool // the test may use franz-go
}

// host belongs to the running test, and is the real machine unless the test is simulated. Tests cannot run in parallel
// anyway; see emptyPools.
var host = testHost{Machine: machine.Machine{FS: storefs.OS}}

// simulate runs a test in simulated time, with the network and the disk in memory.
//
// The clock stands still while any goroutine waits for a mutex. If a test hangs, look in the goroutine dump for one
// that is not marked "durable", and then for the holder of its mutex.
func simulate(t *testing.T, test func(*testing.T)) {
	emptyPools()
	defer debug.SetGCPercent(debug.SetGCPercent(800)) // The heap is tiny now, and would be collected all the time.
	defer emptyPools()
	synctest.Test(t, func(t *testing.T) {
		t.Cleanup(func() { time.Sleep(time.Minute) }) // A goroutine that still sleeps would make synctest panic.
		useMemory(t)
		test(t)
	})
}

// simulateKafka is simulate for a test that uses franz-go. That library holds mutexes during requests, so the test runs
// in real time unless the build tag synctests replaces them.
func simulateKafka(t *testing.T, test func(*testing.T)) {
	withKafka := func(t *testing.T) {
		host.kafka = true
		test(t)
	}
	if franzSupportsSynctest {
		simulate(t, withKafka)
		return
	}
	useMemory(t)
	withKafka(t)
}

// emptyPools empties every sync.Pool, which takes two collections. Pooled objects of zstd and Pebble contain channels,
// and it is fatal to use a channel outside the synctest bubble that made it.
func emptyPools() {
	runtime.GC()
	runtime.GC()
}

// useMemory gives a test its own network and disk, and checks that it leaves no goroutine behind.
func useMemory(t *testing.T) {
	previous, running := host, goleak.IgnoreCurrent()
	host = testHost{Machine: machine.Machine{
		Network: new(simnet.Network), FS: storefs.NewMem(), JournalFileBytes: 256 << 10,
		ProcessorTime: func() time.Duration { return 0 },
	}}
	t.Cleanup(func() {
		goleak.VerifyNone(t, running)
		host = previous
	})
}

// onHost puts a broker on the test's machine.
func onHost(cfg Config) Config {
	machine.Configure(&cfg, host.Machine)
	return cfg
}

// free returns an unused address of the simulated network. Its port is below those that the network assigns.
func free(t *testing.T) string {
	t.Helper()
	require.NotNil(t, host.Network, "the test must be simulated")
	host.ports++
	return fmt.Sprint("127.0.0.1:", 100+host.ports)
}

func udpSocket(t *testing.T) net.PacketConn {
	socket, err := host.Network.ListenPacket("udp", "127.0.0.1:0")
	require.NoError(t, err)
	t.Cleanup(func() { socket.Close() })
	return socket
}

func dialTCP(addr string) (net.Conn, error) {
	return host.Network.DialContext(context.Background(), "tcp", addr)
}

func dialTLS(addr string, cfg *tls.Config) (net.Conn, error) {
	raw, err := dialTCP(addr)
	if err != nil {
		return nil, err
	}
	c := tls.Client(raw, cfg)
	if err := c.Handshake(); err != nil {
		raw.Close()
		return nil, err
	}
	return c, nil
}

// trusting returns a TLS configuration that trusts the CA of a broker.
func trusting(b *Broker) *tls.Config {
	roots := x509.NewCertPool()
	pem, _ := host.FS.ReadAll(b.CAFile()) // Without it, the handshake fails.
	roots.AppendCertsFromPEM(pem)
	return &tls.Config{RootCAs: roots, ServerName: "localhost"}
}

// trust replaces client.WithCA, which reads only real files.
func trust(b *Broker) client.Option { return client.WithTLSConfig(trusting(b)) }

// connect is client.Connect on the test's network.
func connect(ctx context.Context, addrs []string, opts ...client.Option) (*client.Client, error) {
	return client.Connect(ctx, addrs, append(opts, sockets.ClientOption(host.Network).(client.Option))...)
}

// kafkaClient is kgo.NewClient on the test's network.
func kafkaClient(opts ...kgo.Opt) (*kgo.Client, error) {
	if !host.kafka {
		return nil, errors.New("a test with a Kafka client must use simulateKafka")
	}
	return kgo.NewClient(append([]kgo.Opt{kgo.Dialer(host.Network.DialContext)}, opts...)...)
}
