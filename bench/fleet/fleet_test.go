package fleet

import (
	"context"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/bench/driver"
	"github.com/trunkline/trunkline/bench/driver/trunkline"
	"github.com/trunkline/trunkline/internal/commands"
)

// TestFleetIsServed is a small fleet. Its clients could be thousands if each connects with the work of one: a busy machine makes them
// slower, but no attempt is thrown away and none is made again.
func TestFleetIsServed(t *testing.T) {
	const clients = 100
	res := runSmall(t, clients, "connect", "kill")
	connect, kill := res.Runs[0], res.Runs[1]

	require.Equal(t, clients, connect.Came, connect.FirstError)
	require.Zero(t, connect.GaveUp, connect.FirstError)
	require.Zero(t, connect.Wires.Failed, "attempts were thrown away")
	require.Zero(t, connect.Wires.Ended, "connections did not live")
	require.InDelta(t, clients, connect.Wires.Made, clients/4, "one connection is enough")
	require.InDelta(t, clients, connect.Held, clients/4, "by the brokers' metrics")

	require.Equal(t, clients, kill.Came, kill.FirstError)
	require.Zero(t, kill.Silent, "clients that did not publish again")
	require.Zero(t, kill.Failed, "publishes")
	require.Positive(t, kill.Published)
	require.True(t, kill.Checked.OK(), kill.Checked)
	require.Equal(t, kill.Published, kill.Checked.Acked)
}

// runSmall plays scenarios briefly on three real brokers.
func runSmall(t *testing.T, clients int, scenarios ...string) *Result {
	t.Helper()
	if testing.Short() {
		t.Skip("long test")
	}
	dir, err := commands.Build(t.TempDir(), "trunklined")
	require.NoError(t, err)
	self, err := os.Executable()
	require.NoError(t, err)
	systems, err := driver.Parse("trunkline", trunkline.Driver{})
	require.NoError(t, err)
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	res, err := Run(ctx, Options{
		Systems: systems, Scenarios: scenarios, Clients: clients, Processes: 2, Binary: filepath.Join(dir, "trunklined"),
		Warmup: 250 * time.Millisecond, Quiet: 500 * time.Millisecond, Duration: time.Second, Every: 250 * time.Millisecond, Dir: t.TempDir(),
		Command: []string{self, "fleet-client"}, Say: t.Logf,
	})
	require.NoError(t, err)
	require.Len(t, res.Runs, len(scenarios))
	return res
}

// TestMQTTDevicesReceiveAgain moves the devices of a dead broker to the others.
func TestMQTTDevicesReceiveAgain(t *testing.T) {
	const clients = 30
	kill := runSmall(t, clients, "mqtt-kill").Runs[0]
	require.Equal(t, clients, kill.Came, kill.FirstError)
	require.Empty(t, kill.Violations())
	require.Zero(t, kill.MQTT.Unacked)
	require.Zero(t, kill.MQTT.Failover.Silent)
	require.Positive(t, kill.MQTT.Failover.Displaced)
	require.Equal(t, kill.MQTT.Failover.Displaced, kill.MQTT.Failover.Moved.Count)
}
