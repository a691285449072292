package cluster

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client/internal/conn"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// afterFailure returns a client with some sessions that has just lost its connection to broker 2.
func afterFailure(t *testing.T, sessions int, dead bool) *Cluster {
	fc, c, _ := twoRelays(t)
	for range sessions {
		t.Cleanup(c.KeepStandby())
	}
	lost, _, _ := c.Conn(2)
	fc.Kill(2)
	lost.Close(conn.ErrSilent)
	synctest.Wait()
	image, _ := c.Image()
	known, _ := image.broker(2)
	report := *known
	report.Alive = !dead
	c.merge(&wire.MetadataChange{Version: image.Version, Brokers: []wire.BrokerInfo{report}}, nil)
	return c
}

func TestOnlyManyConsumersWaitForAnElection(t *testing.T) {
	for _, tc := range []struct {
		sessions int
		dead     bool
		wait     time.Duration
	}{{1, true, 0}, {manySessions, false, verdictWait}, {manySessions, true, electionWait}} {
		synctest.Test(t, func(t *testing.T) {
			c := afterFailure(t, tc.sessions, tc.dead)
			began := time.Now()
			cn, _, err := c.path(t.Context(), &Follow{Stay: true}, 2, nil)
			require.NoError(t, err)
			require.Equal(t, protocol.BrokerID(1), cn.Broker(), "without a successor, the consumer is relayed")
			require.InDelta(t, tc.wait, time.Since(began), float64(verdictWait/4))
		})
	}
}

func TestASuccessorEndsTheWaitForAnElection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := afterFailure(t, manySessions, true)
		elected, cancel := context.WithTimeout(t.Context(), electionWait/2)
		defer cancel()
		cn, _, err := c.path(t.Context(), &Follow{Stay: true}, 2, elected.Done())
		require.NoError(t, err)
		require.Nil(t, cn, "the consumer must look up its leader again")
		require.Positive(t, c.electing(2))
	})
}
