package broker

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"github.com/trunkline/trunkline/broker/internal/auth/pki"
	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// producerCount exceeds the number of clients above which a broker paces its metadata pushes.
const producerCount = 110

// producerGroup is clients that came through one broker and seldom publish to one topic.
type producerGroup struct {
	t         *testing.T
	topic     string
	clients   [producerCount]*client.Client
	producers [producerCount]*client.Producer
	sent      map[protocol.Partition]int // by each of them
}

func newProducerGroup(ctx context.Context, t *testing.T, b *Broker, topic string) *producerGroup {
	c := &producerGroup{t: t, topic: topic, sent: map[protocol.Partition]int{}}
	t.Cleanup(func() { c.close(ctx) })
	// The clients trust only this broker, or they would move their streams to standby connections.
	only := client.WithTLSConfig(&tls.Config{RootCAs: trusting(b).RootCAs, VerifyConnection: func(s tls.ConnectionState) error {
		return pki.CheckBroker(s.PeerCertificates[0], b.self.ID, true)
	}})
	c.each(func(i int) (err error) {
		if c.clients[i], err = connect(ctx, []string{b.Addr()}, only); err == nil {
			c.producers[i], err = c.clients[i].Producer(ctx, topic)
		}
		return err
	})
	return c
}

// each calls f for all clients at once.
func (c *producerGroup) each(f func(i int) error) {
	c.t.Helper()
	var all errgroup.Group
	for i := range producerCount {
		all.Go(func() error { return f(i) })
	}
	require.NoError(c.t, all.Wait())
}

func (c *producerGroup) close(ctx context.Context) {
	c.each(func(i int) error {
		if c.clients[i] != nil {
			_ = c.clients[i].Close(ctx) // every publish was waited for
		}
		return nil
	})
}

// publish has every client append its next two records to a partition.
func (c *producerGroup) publish(ctx context.Context, to protocol.Partition) {
	c.t.Helper()
	n := c.sent[to]
	c.sent[to] += 2
	c.each(func(i int) error {
		for _, value := range []int{n, n + 1} {
			r := client.Record{Key: fmt.Append(nil, i), Value: fmt.Append(nil, value), Partition: &to}
			if _, err := c.producers[i].Publish(ctx, r); err != nil {
				return err
			}
		}
		return nil
	})
}

// requireLog asks that a partition has what was published to it, once and in each client's order.
func (c *producerGroup) requireLog(ctx context.Context, of protocol.Partition) {
	c.t.Helper()
	r, err := c.clients[0].Reader(ctx, c.topic, client.ReadPartitions(of), client.StartAt(client.Earliest()), client.StopAtEnd())
	require.NoError(c.t, err)
	read := map[string]int{}
	for {
		m, err := r.Receive(ctx)
		if errors.Is(err, io.EOF) {
			break
		}
		require.NoError(c.t, err)
		require.Equal(c.t, fmt.Sprint(read[string(m.Key)]), string(m.Value), "client %s at offset %d", m.Key, m.Offset)
		read[string(m.Key)]++
	}
	require.NoError(c.t, r.Close(ctx))
	for i := range producerCount {
		require.Equal(c.t, c.sent[of], read[fmt.Sprint(i)], "records of client %d", i)
	}
}

// toldUnknown returns how often a broker has told a client that an outcome is unknown.
func toldUnknown(t *testing.T, b *Broker) float64 {
	families, err := b.metrics.Gather()
	require.NoError(t, err)
	for _, f := range families {
		for _, m := range f.GetMetric() {
			if f.GetName() == "trunkline_session_errors_total" && m.GetLabel()[0].GetValue() == protocol.CodeOutcomeUnknown.String() {
				return m.GetCounter().GetValue()
			}
		}
	}
	return 0
}

// TestManyProducersSurviveALeaderFailure: a broker with so many clients holds news back, and their idle streams find the next leader without them.
func TestManyProducersSurviveALeaderFailure(t *testing.T) {
	skipIfShort(t)
	simulate(t, func(t *testing.T) {
		p := newCluster(t, 3)
		p.topic("calls", 1, 3)
		leads := func(id protocol.BrokerID) bool { return p.brokers[id] != nil && p.leading(id) == 1 }
		var victim protocol.BrokerID
		p.await("a leader", func() bool {
			victim = protocol.BrokerID(1 + slices.IndexFunc([]protocol.BrokerID{1, 2, 3}, leads))
			return victim != 0
		})
		home := p.brokers[(victim+1)%3+1] // not the next to lead, as a rule
		p.await("their broker knows the topic", func() bool { _, known := home.meta.Image().TopicNamed("calls"); return known })
		ctx, cancel := context.WithTimeout(t.Context(), 2*soon)
		defer cancel()
		c := newProducerGroup(ctx, t, home, "calls")
		c.publish(ctx, 0)
		require.GreaterOrEqual(t, home.server.Connections(), producerCount)

		before := toldUnknown(t, home)
		require.NoError(t, p.brokers[victim].net.Close()) // first, or it would end the relayed streams in good order
		p.close(victim)
		p.await("another one leads", func() bool { return leads(1) || leads(2) || leads(3) })
		require.Equal(t, before, toldUnknown(t, home), "a stream that is owed nothing is not ended")
		c.publish(ctx, 0)
		p.await("all have heard of the leader", func() bool {
			return !slices.ContainsFunc(c.clients[:], func(one *client.Client) bool {
				leader, _ := one.Leader("calls", 0)
				return leader == victim || leader == 0
			})
		})
		c.publish(ctx, 0)

		_, err := home.meta.AlterTopic(ctx, wire.AlterTopic{Name: "calls", Partitions: new(uint32(2))})
		require.NoError(t, err)
		p.await("all have heard of the partition", func() bool {
			return !slices.ContainsFunc(c.producers[:], func(one *client.Producer) bool { return one.Partitions() != 2 })
		})
		c.publish(ctx, 1)
		c.requireLog(ctx, 0)
		c.requireLog(ctx, 1)
		c.close(ctx)
		p.closeAll()
	})
}
