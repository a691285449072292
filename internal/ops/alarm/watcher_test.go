package alarm

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client"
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
