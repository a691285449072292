package broker

import (
	"context"
	"crypto/tls"
	"net/netip"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/simnet"
)

// helloCounter is a session cache that stores nothing. TLS consults it once for each ClientHello, so it counts the
// handshakes that a client begins over either transport, whether or not they finish.
type helloCounter struct{ atomic.Int64 }

func (c *helloCounter) Get(string) (*tls.ClientSessionState, bool) {
	c.Add(1)
	return nil, false
}

func (*helloCounter) Put(string, *tls.ClientSessionState) {}

// testFleet is a set of clients, each of which publishes to one partition.
type testFleet struct {
	hellos    helloCounter
	producers [12]*client.Producer
}

func newTestFleet(p *testCluster) *testFleet {
	f, secure := new(testFleet), trusting(p.any())
	secure.ClientSessionCache = &f.hellos
	seeds := []string{p.members[0].Listen, p.members[1].Listen, p.members[2].Listen}
	for i := range f.producers {
		c, err := connect(p.t.Context(), seeds, client.WithTLSConfig(secure))
		require.NoError(p.t, err)
		p.t.Cleanup(func() { _ = c.Close(p.t.Context()) })
		f.producers[i], err = c.Producer(p.t.Context(), "fleet")
		require.NoError(p.t, err)
	}
	return f
}

// publish makes every client publish a number of records, one after the other.
func (f *testFleet) publish(ctx context.Context, records int) (wait func() error) {
	var all errgroup.Group
	for i, producer := range f.producers {
		all.Go(func() (err error) {
			ctx, cancel := context.WithTimeout(ctx, soon)
			defer cancel()
			for n := 0; n < records && err == nil; n++ {
				_, err = producer.Publish(ctx, client.Record{Value: []byte("reading"), Partition: client.OnPartition(i % 3)})
			}
			return err
		})
	}
	return all.Wait
}

// dropDatagrams drops all datagrams for a while, as the full sockets of busy brokers do.
func dropDatagrams(d time.Duration) {
	until := time.Now().Add(d)
	host.Network.(*simnet.Network).SetPath(func(_, _ netip.AddrPort, _ int) simnet.Fate {
		if time.Now().Before(until) {
			return simnet.Dropped
		}
		return simnet.Delivered
	})
}

func TestAFleetReturnsWithOneHandshakePerClient(t *testing.T) {
	skipIfShort(t)
	for name, restart := range map[string]struct {
		outage, stagger, busy time.Duration
		backlog               int
	}{
		"short outage":    {outage: 2 * time.Second},
		"long outage":     {outage: 14 * time.Second, backlog: 25},
		"staggered start": {outage: 2 * time.Second, stagger: 3 * time.Second},
		"busy brokers":    {outage: 2 * time.Second, busy: time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T) {
				p := newCluster(t, 3)
				p.topic("fleet", 3, 3)
				f := newTestFleet(p)
				clients := int64(len(f.producers))
				require.NoError(t, f.publish(t.Context(), 1)())
				time.Sleep(3 * time.Second)

				p.closeAll()
				published := f.publish(t.Context(), 1+restart.backlog)
				time.Sleep(restart.outage)
				f.hellos.Store(0)
				for _, m := range p.members {
					time.Sleep(restart.stagger)
					p.open(p.founder(m.ID))
				}
				dropDatagrams(restart.busy)
				require.NoError(t, published())
				time.Sleep(2 * time.Second)
				require.Equal(t, clients, f.hellos.Load(), "handshakes until every client has published")

				if restart.busy == 0 {
					p.await("standby connections", func() bool { return f.hellos.Load() >= 2*clients })
				}
			})
		})
	}
}
