package neighbours

import (
	"context"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/internal/commands"
	"github.com/trunkline/trunkline/internal/localcluster"
)

func TestMain(m *testing.M) {
	// Two clients are enough to test the harness, and leave the machine to the other tests.
	for name, b := range behaviours {
		b.clients = 2
		behaviours[name] = b
	}
	if len(os.Args) != 2 || os.Args[1] != ClientCommand {
		os.Exit(m.Run())
	}
	if err := Main(context.Background(), os.Stdin, os.Stdout); err != nil {
		panic(err)
	}
}

func smallRun(t *testing.T, neighbours ...string) (Options, *strings.Builder) {
	if testing.Short() {
		t.Skip("long test")
	}
	dir, err := commands.Build(t.TempDir(), "trunklined", "trunkline")
	require.NoError(t, err)
	report := new(strings.Builder)
	return Options{
		Binary: filepath.Join(dir, "trunklined"), Tool: filepath.Join(dir, "trunkline"), Brokers: 1, Neighbours: neighbours,
		Duration: 300 * time.Millisecond, Rounds: 1, NoCgroup: true, Report: report, Progress: t.Output(),
	}, report
}

func TestCompareReportsEachSeries(t *testing.T) {
	o, report := smallRun(t, "mqtt-slow-link")
	require.NoError(t, Compare(t.Context(), o))
	require.Regexp(t, `mqtt-slow-link( +\d+ / \d+ = \S+){5} +(met|missed)`, report.String())
}

func TestLimitedRemovesTheTenants(t *testing.T) {
	o, report := smallRun(t, "native-not-reading", "kafka-idle", "http-waiting")
	o.HeapProfile = filepath.Join(t.TempDir(), "heap")
	require.NoError(t, Limited(t.Context(), o))
	require.Regexp(t, `(?s)removed 3 tenants.*go_goroutines.* [1-9]\d+ of 512 MiB resident and [1-9]\d+ of 1024`, report.String())
	require.FileExists(t, o.HeapProfile)
}

func TestDeadBrokerFailsTheRun(t *testing.T) {
	o, _ := smallRun(t, "http-idle")
	require.NoError(t, withCluster(t.Context(), o, localcluster.Place{}, func(c *cluster) error {
		require.NoError(t, c.Cluster.Kill(t.Context(), 1))
		m := monitor{admin: newHTTP(c.quiet, link{}), onDeath: func() {}, resident: 600 << 20, descriptors: descriptorLimit}
		require.EqualError(t, m.check(c.Cluster), "the broker has died\nthe broker has used 600 MiB\nthe broker has run out of descriptors")
		return nil
	}))
}

// lossySession acknowledges messages and delivers none.
type lossySession struct{ session }

func (lossySession) publish(context.Context, []byte) error { return nil }

func TestUndeliveredMessageIsAnError(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := quietClient{session: lossySession{}, consuming: t.Context()}
		require.ErrorContains(t, q.roundTrip(t.Context()), "wait for the delivery")
	})
}

func TestVerdicts(t *testing.T) {
	shared, apart := newResults(), newResults()
	for i := range 100 {
		shared["mqtt"].add(time.Duration(i+1)*3*time.Millisecond, nil)
		apart["mqtt"].add(time.Duration(i+1)*time.Millisecond, nil)
	}
	require.Regexp(t, "297 / 99 = 3.0.*missed", row(shared, apart, shared.err("")))
	require.Regexp(t, "met$", row(apart, shared, nil))
	shared["kafka"].add(0, io.EOF)
	require.Regexp(t, "FAILED$", row(shared, apart, shared.err("")))
}
