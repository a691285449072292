package blackbox

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/bench/chaos/payload"
	"github.com/trunkline/trunkline/bench/failpoints"
	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/commands"
	"github.com/trunkline/trunkline/internal/localcluster"
)

// TestOneClockIsAhead: the clock of a leader is set 40 days ahead, in a cluster of three whose certificates are good for a week, which is more
// than brokers forgive. The leader deletes no fresh record and stamps none with its time, it and the others take each other's certificate, and
// a broker can join. Health names it until its clock is right.
func TestOneClockIsAhead(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	ca := newAuthority(t)
	authority := filepath.Join(t.TempDir(), "ca.pem")
	require.NoError(t, os.WriteFile(authority, ca.pem(), 0o600))
	spec := localcluster.Spec{Brokers: 3, Binary: buildFaults(t), Config: map[string]string{"topics.retain_every": "100ms", "tls.dev_dir": "", "tls.ca": authority}}
	for id := 1; id <= 4; id++ {
		file := filepath.Join(t.TempDir(), "broker.pem")
		ca.broker(file, id, 7*24*time.Hour)
		spec.Places = append(spec.Places, localcluster.Place{Env: []string{"TRUNKLINE_TLS_CERT=" + file, "TRUNKLINE_TLS_KEY=" + file}})
	}
	e := upAs(t, spec)
	ctx := deadline(t, 90*time.Second)
	_, err := e.client.Admin().CreateTopic(ctx, "calls", client.TopicSpec{
		Replicas: 3, TopicConfig: client.TopicConfig{Retention: 24 * time.Hour, SegmentBytes: 1 << 20},
	})
	require.NoError(t, err)
	p, err := e.client.Producer(ctx, "calls", client.WithCompression(client.NoCompression))
	require.NoError(t, err)
	publish := func(records int) {
		for range records {
			require.NoError(t, p.Send(ctx, client.Record{Value: make([]byte, 1000)}, nil))
		}
		require.NoError(t, p.Flush(ctx))
	}
	publish(3000)

	wrong, err := e.Broker(e.leader(t, "calls", 0))
	require.NoError(t, err)
	require.NoError(t, failpoints.Set(ctx, wrong.Admin, "clock=offset:960h"))
	sentence := fmt.Sprintf("The clock of broker %d is 960h0m0s ahead", wrong.ID)
	e.awaitHealth(t, sentence, true)
	publish(3000)

	again, gone := wrong.ID%3+1, (wrong.ID+1)%3+1
	require.NoError(t, e.Kill(ctx, again))
	require.NoError(t, e.Start(ctx, again))
	require.NoError(t, e.Kill(ctx, gone)) // from here on nothing is committed without the wrong one and the one that met it anew
	_, err = e.Join(ctx)
	require.NoError(t, err)
	publish(1)

	d, err := e.client.Admin().DescribeTopic(ctx, "calls")
	require.NoError(t, err)
	require.Zero(t, d.Partitions[0].Start)
	require.EqualValues(t, 6001, d.Partitions[0].Next)
	e.requireFresh(t, "calls")
	require.NoError(t, failpoints.Set(ctx, wrong.Admin, ""))
	e.awaitHealth(t, sentence, false)
}

// awaitHealth waits until `trunkline cluster health` says a sentence, or does not.
func (e *env) awaitHealth(t *testing.T, sentence string, says bool) {
	t.Helper()
	eventually(t, 20*time.Second, func() error {
		out, errs, _ := e.cli(t, "", "cluster", "health")
		if strings.Contains(out, sentence) != says {
			return fmt.Errorf("%s%s", out, errs)
		}
		return nil
	})
}

// requireFresh reads a topic to its end; all of it was appended within the last minutes.
func (e *env) requireFresh(t *testing.T, topic string) {
	t.Helper()
	require.NoError(t, payload.ReadAll(deadline(t, 20*time.Second), e.client, topic, func(m *client.Message) {
		require.WithinDuration(t, time.Now(), m.AppendTime, 5*time.Minute)
	}))
}

// buildFaults returns the broker whose failpoints can be set.
func buildFaults(t *testing.T) string {
	t.Helper()
	dir, err := commands.Build(t.TempDir(), commands.Faulty)
	require.NoError(t, err)
	return filepath.Join(dir, commands.Faulty)
}
