package mqttdiff

import (
	"flag"
	"maps"
	"path/filepath"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/bench/differential"
	"github.com/trunkline/trunkline/bench/driver"
	"github.com/trunkline/trunkline/bench/programtest"
	"github.com/trunkline/trunkline/bench/testbed"
	"github.com/trunkline/trunkline/internal/commands"
	"github.com/trunkline/trunkline/internal/localcluster"
)

var patience = flag.Duration("patience", programtest.Patience, "the longest wait for a packet")

var suite = differential.Suite{Peer: "Mosquitto", Target: "mqtt-diff", Verbs: slices.Collect(maps.Keys(verbs)), Generate: Generate}

func TestDifferential(t *testing.T) {
	suite.Run(t, func() differential.Pair { return startBrokers(t) })
}

func TestSequencesCanBeReplayed(t *testing.T) { suite.CheckSequences(t) }

// startBrokers starts a cluster of three with the default settings, which ends with the test.
func startBrokers(t *testing.T) Pair {
	server, err := peer.Open(programtest.Context(t), driver.Options{Dir: t.TempDir()})
	require.NoError(t, err)
	require.NoError(t, server.Close(t.Context()))
	require.Equal(t, "2.0.20", server.About().Version, "the corrections suit one version, which `make peer-mosquitto` installs with micromamba")

	bin, err := commands.Build(t.TempDir(), "trunklined")
	require.NoError(t, err)
	bed := testbed.New("mqtt-diff", t.Output())
	t.Cleanup(func() {
		if t.Failed() && bed.Cluster != nil {
			programtest.ShowLogs(t.Output(), bed.Cluster.Dir())
		}
		require.NoError(t, bed.Close(false))
	})
	require.NoError(t, bed.Up(t.Context(), localcluster.Spec{Brokers: 3, Binary: filepath.Join(bin, "trunklined"), MQTT: true}))
	// The first clients make the cluster create its topics, which could count as a stall.
	first := newSystem(bed.Cluster.MQTTAddresses(), programtest.Patience, nil)
	defer first.close()
	first.do(differential.Step{"retry", "retain"})
	require.NoError(t, first.failure)
	return Pair{Dir: t.TempDir(), Trunkline: bed.Cluster.MQTTAddresses(), Admin: bed.Client.Admin(), Patience: *patience}
}
