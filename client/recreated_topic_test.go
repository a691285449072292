package client_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/client/internal/fakebroker"
	"github.com/trunkline/trunkline/protocol/wire"
)

// A handle stays bound to its topic, so it must not take the deleted one from metadata that is about to be replaced.
func TestHandleOpenedJustAfterRecreationUsesTheNewTopic(t *testing.T) {
	earliest := client.StartAt(client.Earliest())
	publishOne := func(t *testing.T, c *client.Client) {
		p, err := c.Producer(within(t), "t")
		require.NoError(t, err)
		_, err = p.Publish(within(t), record(0, 0))
		require.NoError(t, err)
	}
	for name, use := range map[string]func(*testing.T, *client.Client){
		"producer": publishOne,
		"reader": func(t *testing.T, c *client.Client) {
			r, err := c.Reader(within(t), "t", earliest)
			require.NoError(t, err)
			publishOne(t, c)
			m, err := r.Receive(within(t))
			require.NoError(t, err)
			require.Equal(t, value(0), m.Value)
		},
		"subscription": func(t *testing.T, c *client.Client) {
			s, err := c.Subscribe(within(t), "t", "s", earliest)
			require.NoError(t, err)
			publishOne(t, c)
			m, err := s.Receive(within(t))
			require.NoError(t, err)
			require.Equal(t, value(0), m.Value)
		},
		"worker": func(t *testing.T, c *client.Client) {
			w, err := c.Worker(within(t), "t", "s", earliest)
			require.NoError(t, err)
			publishOne(t, c)
			j, err := w.Receive(within(t))
			require.NoError(t, err)
			require.Equal(t, value(0), j.Value)
		},
	} {
		runSimulated(t, name, func(t *testing.T) {
			fc := start(t, fakebroker.Config{Nodes: 1})
			fc.CreateTopic("t", 1)
			c := connect(t, fc)
			publishOne(t, c) // The open producer keeps the topic in the client's metadata.
			fc.DeleteTopic("t")
			fc.CreateTopic("t", 1)
			use(t, c)
			require.Equal(t, sequence(1), values(fc, "t", 0))
		})
	}
}

func TestOpeningAKnownBucketLeavesMostOfAShortDeadline(t *testing.T) {
	simulate(t, func(t *testing.T) {
		fc, c, _ := watchedBucket(t, 1, wire.TopicConfig{})
		for _, b := range c.Brokers() {
			fc.Stop(b.ID)
			defer fc.Continue(b.ID)
		}
		ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
		defer cancel()
		began := time.Now()
		_, err := c.Bucket(ctx, "t")
		require.NoError(t, err)
		require.LessOrEqual(t, time.Since(began), 50*time.Millisecond)
	})
}

func TestClientReleasesItsProducerOfADeletedTopic(t *testing.T) {
	simulate(t, func(t *testing.T) {
		fc := start(t, fakebroker.Config{})
		c := connect(t, fc)
		for _, topic := range []string{"kept", "deleted"} {
			fc.CreateTopic(topic, 2)
			_, err := c.Publish(within(t), topic, record(0, 0))
			require.NoError(t, err)
		}
		require.NoError(t, c.Admin().DeleteTopic(within(t), "deleted"))
		waitFor(t, func() bool { return c.OwnProducers() == 1 })
	})
}
