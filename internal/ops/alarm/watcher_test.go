package alarm

import (
	"context"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/client/clienttest"
	"github.com/trunkline/trunkline/internal/ops/health/healthtest"
)

// founding is a new cluster whose third founder registers at this time.
type founding time.Time

func (f founding) ClusterStatus(context.Context) ([]client.BrokerStatus, error) {
	if time.Now().Before(time.Time(f)) {
		return healthtest.Healthy().Brokers[:2], nil
	}
	return healthtest.Healthy().Brokers, nil
}
func (founding) ListTopics(context.Context) ([]client.Topic, error) { return nil, nil }
func (founding) Moves(context.Context) ([]client.Move, error)       { return nil, nil }

// TestTheTopicWaitsForFounders, but not for ever: that one is missing is an alarm too.
func TestTheTopicWaitsForFounders(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for late, replicas := range map[time.Duration]int{0: 3, 3 * time.Second: 3, time.Hour: 2} {
			facts, err := awaitFounders(t.Context(), founding(time.Now().Add(late)))
			require.NoError(t, err)
			require.Equal(t, replicas, wantedReplicas(facts), late)
		}
	})
}

// A record that the topic cannot take must not keep the watcher from reporting its failure.
func TestAWatchEndsAlthoughItsClientCannotFlush(t *testing.T) {
	b := clienttest.New(t)
	c := b.Connect(t)
	_, err := c.Admin().CreateTopic(t.Context(), "alarms", client.TopicSpec{Replicas: 1})
	require.NoError(t, err)
	p, err := c.Producer(t.Context(), "alarms")
	require.NoError(t, err)
	w := Watcher{cfg: Config{
		Topic: "alarms", Log: slog.New(slog.DiscardHandler), ShouldWatch: func() bool { return false },
		Connect: func(context.Context) (*client.Client, error) { return c, nil },
	}}
	require.ErrorIs(t, w.watch(t.Context(), func() {
		b.Stop()
		require.NoError(t, p.Send(t.Context(), client.Record{}, nil))
	}), context.DeadlineExceeded)
}
