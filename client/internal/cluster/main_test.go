package cluster

import (
	"net"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client/internal/conn"
	"github.com/trunkline/trunkline/client/internal/fakebroker"
	"github.com/trunkline/trunkline/internal/simnet"
)

// network is the simulated network of the running test.
var network *simnet.Network

// startBrokers starts a fake cluster on a new simulated network, which all clients use until the test ends. The test
// must run in a synctest bubble.
func startBrokers(t *testing.T, cfg fakebroker.Config) *fakebroker.Cluster {
	t.Helper()
	dial := conn.DialSocket
	network = new(simnet.Network)
	cfg.Network, conn.DialSocket = network, network.DialContext
	t.Cleanup(func() { network, conn.DialSocket = nil, dial })
	t.Cleanup(ReplaceDialLimiter())
	fc, err := fakebroker.New(cfg)
	require.NoError(t, err)
	t.Cleanup(fc.Close)
	return fc
}

// listen opens a socket on the simulated network.
func listen(t *testing.T) net.PacketConn {
	t.Helper()
	s, err := network.ListenPacket("udp", "127.0.0.1:0")
	require.NoError(t, err)
	t.Cleanup(func() { _ = s.Close() })
	return s
}
