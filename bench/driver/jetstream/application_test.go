package jetstream_test

import (
	"context"
	"os"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/bench/driver"
	"github.com/trunkline/trunkline/bench/driver/drivertest"
	"github.com/trunkline/trunkline/bench/driver/jetstream"
)

// TestApplicationPublishesOverTLS: once for each id, whatever is tried again.
func TestApplicationPublishesOverTLS(t *testing.T) {
	if err := (jetstream.Driver{}).Installed(); err != nil {
		t.Skip(err)
	}
	ctx, dir := drivertest.Within(t, 30*time.Second), t.TempDir()
	sys, err := jetstream.Driver{}.Open(ctx, driver.Options{Nodes: 1, Dir: dir, TLS: true})
	require.NoError(t, err)
	host := sys.(driver.Host)
	require.NoError(t, sys.CreateTopic(ctx, driver.Topic{Name: "fleet", Partitions: 2, Replicas: 1}))

	var wires driver.Wires
	app, err := jetstream.Driver{}.Application(ctx, host.Access(), &wires)
	require.NoError(t, err)
	require.NoError(t, app.Prepare(ctx, "fleet"))
	first := app.Publish(ctx, 1, "a", []byte("one"))
	require.NoError(t, first.Err)
	require.Equal(t, first, app.Publish(ctx, 1, "a", []byte("one")), "the same message")
	require.Equal(t, first.Offset+1, app.Publish(ctx, 1, "b", []byte("two")).Offset)

	held, err := host.Connections(ctx)
	require.NoError(t, err)
	require.Equal(t, []int{2}, held, "the application's and that of the bench")
	require.NoError(t, host.Collect(ctx))
	require.NoError(t, app.Close(ctx))
	require.Equal(t, []int64{1, 0, 0}, []int64{wires.Made.Load(), wires.Failed.Load(), wires.Ended.Load()})

	require.NoError(t, sys.Close(context.Background()))
	left, err := os.ReadDir(dir)
	require.NoError(t, err)
	require.Empty(t, left)
}
