package conn

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client/internal/fakebroker"
	"github.com/trunkline/trunkline/internal/simnet"
)

// UseSimnet makes Dial use a new simulated network until the test ends. The test must run in a synctest bubble.
func UseSimnet(t *testing.T) *simnet.Network {
	network, previous := new(simnet.Network), DialSocket
	DialSocket = network.DialContext
	t.Cleanup(func() { DialSocket = previous })
	return network
}

// StartBrokers starts a fake cluster on a new simulated network.
func StartBrokers(t *testing.T, cfg fakebroker.Config) *fakebroker.Cluster {
	t.Helper()
	cfg.Network = UseSimnet(t)
	fc, err := fakebroker.New(cfg)
	require.NoError(t, err)
	t.Cleanup(fc.Close)
	return fc
}
