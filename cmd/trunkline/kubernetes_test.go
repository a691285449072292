package main

import (
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/ops/health"
	"github.com/trunkline/trunkline/internal/ops/health/healthtest"
	"github.com/trunkline/trunkline/protocol"
)

// shrinkingCluster has five brokers, and retires the leaving ones after a minute.
type shrinkingCluster struct {
	lagging
	needed  protocol.BrokerID // may not leave
	created time.Time
}

func newShrinkingCluster() *shrinkingCluster {
	c := &shrinkingCluster{lagging: lagging{Snapshot: healthtest.Healthy()}, created: time.Now()}
	healthtest.Join(c.Snapshot, 4)
	healthtest.Join(c.Snapshot, 5)
	return c
}

func isLeaving(b client.BrokerStatus) bool { return b.State == protocol.BrokerLeaving }

func (c *shrinkingCluster) ClusterStatus(context.Context) ([]client.BrokerStatus, error) {
	if time.Since(c.created) > time.Minute {
		c.Brokers = slices.DeleteFunc(c.Brokers, isLeaving)
	}
	return c.Brokers, nil
}

func (c *shrinkingCluster) SetBrokerState(_ context.Context, id protocol.BrokerID, to protocol.BrokerState) error {
	b := health.Find(c.Brokers, id)
	switch {
	case b == nil:
		return protocol.Errorf(protocol.CodeNotFound, "no such broker")
	case id == c.needed:
		return protocol.Errorf(protocol.CodeInUse, "too few brokers")
	}
	b.State = to
	return nil
}

func TestScalingDeletesOnlyTheClaimsOfRetiredBrokers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newShrinkingCluster()
		c.Brokers[3].State = protocol.BrokerLeaving // by an abandoned attempt
		s := scaling{out: io.Discard, staying: []protocol.BrokerID{1, 2, 3, 4}, surplus: []protocol.BrokerID{5, 6}}
		var deleted []protocol.BrokerID
		s.deleteClaim = func(_ context.Context, id protocol.BrokerID) error {
			require.Nil(t, health.Find(c.Brokers, id))
			deleted = append(deleted, id)
			return nil
		}
		require.NoError(t, s.run(t.Context(), c))
		require.Equal(t, s.surplus, deleted)
		require.Len(t, c.Brokers, 4)
	})
}

func TestRefusedScalingKeepsAllBrokers(t *testing.T) {
	c := newShrinkingCluster()
	c.needed = 5
	s := scaling{out: io.Discard, surplus: []protocol.BrokerID{4, 5}}
	require.ErrorContains(t, s.run(t.Context(), c), "too few brokers")
	require.False(t, slices.ContainsFunc(c.Brokers, isLeaving))
}

func TestPreStopWaitsOnlyForOtherBrokersToCatchUp(t *testing.T) {
	var brokers []client.Broker
	for i, status := range []int{http.StatusOK, http.StatusServiceUnavailable} {
		admin := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Query().Has("caught-up") {
				w.WriteHeader(status)
			}
		}))
		t.Cleanup(admin.Close)
		brokers = append(brokers, client.Broker{ID: protocol.BrokerID(i + 1), Admin: admin.Listener.Addr().String()})
	}
	require.ErrorContains(t, probeOthers(t.Context(), brokers, 1, ""), "broker 2")
	require.NoError(t, probeOthers(t.Context(), brokers, 2, ""))
}
