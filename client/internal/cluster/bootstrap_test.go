package cluster

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client/internal/conn"
	"github.com/trunkline/trunkline/protocol"
)

func TestThePauseCountsFromTheFirstSilence(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for earlier, least := range map[time.Duration]time.Duration{0: allSilent / 2, time.Second: allSilent/2 - time.Second, time.Minute: leastSilent} {
			for range 20 {
				began := time.Now()
				c := &Cluster{ctx: t.Context(), peers: map[protocol.BrokerID]*peer{
					1: {conn: new(conn.Conn), silent: true, silentAt: began.Add(-earlier)},
					2: {conn: new(conn.Conn), silent: true, silentAt: began},
				}}
				require.False(t, c.pauseIfAllSilent(nil))
				require.WithinRange(t, time.Now(), began.Add(least), began.Add(least+allSilent/2))
			}
		}
	})
}
