package blackbox

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
)

// BenchmarkRelay compares the p50 of a publish through another broker with that of one to the leader. Each round has a new client, which
// publishes too little to want a connection to the leader.
func BenchmarkRelay(b *testing.B) {
	e := up(b, 3, nil)
	e.createTopic(b, "calls", 1, 3)
	where, err := client.LoadContext(e.Context())
	require.NoError(b, err)
	options, err := where.Options()
	require.NoError(b, err)
	p50 := func(away int) func() float64 {
		return func() float64 {
			ctx := deadline(b, soon)
			broker, err := e.Broker((e.leader(b, "calls", 0)-1+away)%3 + 1)
			require.NoError(b, err)
			var made connections
			c, err := client.Connect(ctx, []string{broker.Listen}, append(options, client.WithHooks(&made))...)
			require.NoError(b, err)
			defer c.Close(ctx)
			p, took := costProducer(b, c, "calls"), make([]float64, 17)
			for i := range took {
				time.Sleep(3 * time.Millisecond)
				began := time.Now()
				_, err := p.Publish(ctx, client.Record{Value: make([]byte, 256)})
				require.NoError(b, err)
				took[i] = milliseconds(time.Since(began))
			}
			require.EqualValues(b, 1, made.Load())
			return quantile(took[2:], 0.5)
		}
	}
	paired(b, "ms", 100, p50(0), p50(1))
}

// connections counts those that a client has made.
type connections struct{ atomic.Int64 }

func (c *connections) OnConnect(protocol.BrokerID, string, time.Duration) { c.Add(1) }

// BenchmarkManyConsumers lets connected clients subscribe at the same moment. It reports when the last one had its share, and the p99 of another
// client that publishes 100 records a second: before, meanwhile, and beside the idle consumers.
func BenchmarkManyConsumers(b *testing.B) {
	for _, crowd := range []struct{ clients, subscriptions, partitions int }{{200, 1, 200}, {500, 500, 16}} {
		b.Run(fmt.Sprint(crowd.clients), func(b *testing.B) {
			e := up(b, 3, nil)
			e.costTopic(b, "other")
			e.createTopic(b, "calls", crowd.partitions, 3)
			for p := range protocol.Partition(crowd.partitions) {
				e.leader(b, "calls", p)
			}
			clients := make([]*client.Client, crowd.clients)
			for i := range clients {
				clients[i] = e.connect(b)
			}
			other := costProducer(b, e.client, "other")
			latencies(b, other, 500, 10*time.Millisecond) // while leaders find their places
			quiet := latencies(b, other, 300, 10*time.Millisecond)

			began, settled := time.Now(), make(chan error, 1)
			go func() {
				settled <- settle(deadline(b, time.Minute), clients, crowd.subscriptions, crowd.partitions*crowd.subscriptions/crowd.clients)
				b.ReportMetric(time.Since(began).Seconds(), "s-to-settle")
				close(settled)
			}()
			var meanwhile []float64
			for len(settled) == 0 {
				meanwhile = append(meanwhile, latencies(b, other, 30, 10*time.Millisecond)...)
			}
			for err := range settled {
				require.NoError(b, err)
			}
			b.ReportMetric(0, "ns/op")
			b.ReportMetric(quantile(quiet, 0.99), "ms-quiet")
			b.ReportMetric(quantile(meanwhile, 0.99), "ms-meanwhile")
			b.ReportMetric(quantile(latencies(b, other, 600, 10*time.Millisecond), 0.99), "ms-after")
		})
	}
}

// settle subscribes each client, and returns when all have as many partitions as their share is.
func settle(ctx context.Context, clients []*client.Client, subscriptions, share int) error {
	subs := make([]*client.Subscription, len(clients))
	var all errgroup.Group
	for i, c := range clients {
		all.Go(func() (err error) {
			subs[i], err = c.Subscribe(ctx, "calls", fmt.Sprint("s", i%subscriptions))
			return err
		})
	}
	if err := all.Wait(); err != nil {
		return err
	}
	for slices.ContainsFunc(subs, func(s *client.Subscription) bool { return len(s.Stats().Partitions) != share }) {
		if !wait.For(ctx, 10*time.Millisecond) {
			return fmt.Errorf("not all have %d partitions: %w", share, ctx.Err())
		}
	}
	return nil
}
