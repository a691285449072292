package cluster

import (
	"log/slog"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client/internal/conn"
	"github.com/trunkline/trunkline/client/internal/fakebroker"
	"github.com/trunkline/trunkline/protocol"
)

// unaided is less than what passes until a silent connection or attempt is given up, or a connection is made that nobody needs.
const unaided = 12 * time.Second

func relays(t *testing.T, nodes int) *fakebroker.Cluster {
	fc, err := fakebroker.New(fakebroker.Config{Nodes: nodes, Relays: true})
	require.NoError(t, err)
	t.Cleanup(fc.Close)
	return fc
}

func openAt(t *testing.T, fc *fakebroker.Cluster, seed string) *Cluster {
	c, err := Open(t.Context(), Config{Seeds: []string{seed}, Conn: conn.Config{TLS: fc.TLS()}, Log: slog.New(slog.DiscardHandler)})
	require.NoError(t, err)
	t.Cleanup(c.Close)
	return c
}

func awaitConnected(t *testing.T, c *Cluster, id protocol.BrokerID, is bool) {
	t.Helper()
	require.Eventually(t, func() bool { return c.Connected(id) == is }, unaided, time.Millisecond)
}

// TestTheOnlyBrokerInReachIsRestarted: the search that began when it said that it leaves finds it again, though the others never answer.
func TestTheOnlyBrokerInReachIsRestarted(t *testing.T) {
	fc := relays(t, 3)
	c := openAt(t, fc, fc.Addrs()[0])
	fc.Stop(2)
	fc.Stop(3)
	fc.Leave(1, 0)
	require.Eventually(t, func() bool {
		c.mu.Lock()
		defer c.mu.Unlock()
		return c.seedErrs[fc.Addrs()[2]] != nil
	}, unaided, time.Millisecond, "the search has begun")
	fc.Kill(1)
	awaitConnected(t, c, 1, false)
	require.NoError(t, fc.Restart(1))
	awaitConnected(t, c, 1, true)
}
