package trunkline

import (
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/bench/driver"
	"github.com/trunkline/trunkline/bench/driver/drivertest"
)

func applicationPublishes(t *testing.T, sys driver.System) {
	host := sys.(driver.Host)
	ctx := drivertest.Within(t, 30*time.Second)
	require.NoError(t, sys.CreateTopic(ctx, driver.Topic{Name: "fleet", Partitions: 2, Replicas: 3}))

	var wires driver.Wires
	app, err := Driver{}.Application(ctx, host.Access(), &wires)
	require.NoError(t, err)
	require.NoError(t, app.Prepare(ctx, "fleet"))
	ack := app.Publish(ctx, 1, "a", []byte("one"))
	require.NoError(t, ack.Err)
	require.Equal(t, int32(1), ack.Partition)
	require.Equal(t, ack.Offset+1, app.Publish(ctx, 1, "b", []byte("two")).Offset)

	held, err := host.Connections(ctx)
	require.NoError(t, err)
	require.Len(t, held, 3)
	require.NoError(t, host.Collect(ctx))
	require.NoError(t, app.Close(ctx))
	require.Positive(t, wires.Made.Load())
	require.Zero(t, wires.Ended.Load(), "it closed them itself")
}

// TestProfileChoosesTheTransport covers the driver's own clients, and those that have only the context file.
func TestProfileChoosesTheTransport(t *testing.T) {
	ctx := drivertest.Within(t, time.Minute)
	sys, err := Driver{}.Open(ctx, driver.Options{Profile: overTCP, Nodes: 1, Dir: filepath.Join(t.TempDir(), "nodes"), Binary: daemon})
	require.NoError(t, err)
	defer func() { require.NoError(t, sys.Close(ctx)) }()
	require.True(t, sys.About().Compressed, "as the SDK does by default")
	s := sys.(*system)
	app, err := Driver{}.Application(ctx, s.Access(), new(driver.Wires))
	require.NoError(t, err)
	defer func() { require.NoError(t, app.Close(ctx)) }()

	brokers, err := s.admin.Admin().ConnectedClients(ctx)
	require.NoError(t, err)
	require.NoError(t, brokers[0].Err)
	var transports []string
	for _, c := range brokers[0].Clients {
		if !strings.HasPrefix(c.Name, "trunkline-") { // the broker's own clients
			transports = append(transports, c.Transport)
		}
	}
	require.Equal(t, []string{"tcp", "tcp"}, transports)
}
