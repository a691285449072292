package chaos

import (
	"context"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/bench/chaos/disk"
	"github.com/trunkline/trunkline/internal/commands"
)

// TestFailpointFaults makes each fault that needs the build with failpoints on a cluster under load, and checks the run like any
// other. Only one blow of a row's many is struck.
func TestFailpointFaults(t *testing.T) {
	if testing.Short() {
		t.Skip("long test")
	}
	dir := t.TempDir()
	o := Options{
		Binary: filepath.Join(dir, "trunklined"), Dir: dir, Partitions: 3, Progress: t.Output(),
		Rows:      []string{"slow-fsync", "clock", "failed-fsync", "short-write", "panic-follower", "panic-leader"},
		Producers: 2, InFlight: 4, Slack: 4, // how long things take under full load is for `make chaos` to judge
	}.WithDefaults()
	_, err := newRun(o)
	require.ErrorContains(t, err, "make faults")
	bin, err := commands.Build(dir, commands.Faulty)
	require.NoError(t, err)
	o.Binary = filepath.Join(bin, "trunklined")

	r, err := newRun(o)
	require.NoError(t, err)
	r.events = nil
	for _, name := range o.Rows {
		r.events = append(r.events, Event{Row: "sigkill", Fault: name, Victims: []int{1}, Wait: 100 * time.Millisecond, Hold: 300 * time.Millisecond})
	}
	r.dir, r.lock, err = disk.Claim(o.Dir)
	require.NoError(t, err)
	ctx := t.Context()
	defer func() { require.NoError(t, r.cleanUp(context.WithoutCancel(ctx), false)) }()
	require.NoError(t, r.phases(ctx))
	require.Empty(t, r.res.Violations)
	require.Len(t, r.res.Faults, len(o.Rows))
	require.Positive(t, r.res.Counts["clock"])
}
