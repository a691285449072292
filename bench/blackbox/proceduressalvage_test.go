//go:build mix

package blackbox

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/client/archive"
	"github.com/trunkline/trunkline/protocol"
)

// salvageOnlyCopy follows recovery.md with a lone broker that was killed, has lost an identity file and has a damaged record below its
// checkpoint. Its newest records are only in the journal, as after a power cut.
func salvageOnlyCopy(t *testing.T, done ledger) {
	e := up(t, 1, smallFiles)
	want := fillForSalvage(t, e)
	require.NoError(t, e.Stop(deadline(t, soon), 1))
	logs := filepath.Join(e.dataDir(1), "partitions", "18", "data")
	synced := filepath.Join(t.TempDir(), "synced")
	copyTree(t, logs, synced)
	require.NoError(t, e.Start(deadline(t, soon), 1))
	e.client = e.connect(t)
	publishRounds(t, e.client, "calls", procedurePartitions, len(want[0]), 1)
	want = recordsOf(t, e, "calls")
	o := newOperator(t, done, binaries)
	o.standIns = []string{"/var/lib/trunkline", e.dataDir(1), "/backup", o.dir}
	o.wrong(t, "trunklined salvage /var/lib/trunkline --out /backup/early", "stop it")
	require.NoError(t, e.Kill(deadline(t, soon), 1))
	copyTree(t, synced, logs)
	damageOldestSegment(t, filepath.Join(e.dataDir(1), "partitions", "17"))
	require.NoError(t, os.Remove(filepath.Join(e.dataDir(1), "partitions", "17", "identity")))
	require.Error(t, e.Start(deadline(t, soon), 1))

	before := fingerprint(t, e.dataDir(1))
	o.wrong(t, "trunklined salvage /var/lib/trunkline --out /var/lib/trunkline/copy", "choose another directory")
	p := o.openFrom(t, "recovery", "trunklined salvage /var/lib/trunkline --out")
	report := p.through(t, "trunklined salvage") + p.through(t, "topic verify")
	require.Equal(t, before, fingerprint(t, e.dataDir(1)))
	fresh := up(t, 1, nil)
	o.context = fresh.Context()
	p.through(t, "topic import")
	requireSalvaged(t, fresh, want, filepath.Join(o.dir, "salvaged", "calls"), report)
}

// salvageOfflinePartition follows recovery.md in a cluster of three, in which the only replica of partition 1 is offline.
func salvageOfflinePartition(t *testing.T, done ledger) {
	e := up(t, 3, smallFiles)
	want := fillForSalvage(t, e)
	id := e.leader(t, "calls", 1)
	dir := filepath.Join(e.dataDir(id), "partitions", "17")
	require.NoError(t, e.Stop(deadline(t, soon), id))
	damageOldestSegment(t, dir)
	require.NoError(t, os.Remove(filepath.Join(dir, "identity")))
	before := fingerprint(t, dir)
	require.NoError(t, e.Start(deadline(t, soon), id))

	o := newOperator(t, done, binaries)
	o.context, o.standIns = e.Context(), []string{"/var/lib/trunkline", e.dataDir(id), "/backup", o.dir}
	o.await(t, "trunkline cluster health", "offline")
	o.wrong(t, "trunklined salvage /var/lib/trunkline/partitions/17 --out /backup/alone", "other brokers may hold more partitions")
	p := o.openFrom(t, "recovery", "topic export calls --partitions")
	report := p.through(t, "trunklined salvage") + p.through(t, "topic verify")
	require.Equal(t, before, fingerprint(t, dir))
	p.through(t, "topic import")
	requireSalvaged(t, e, want, filepath.Join(o.dir, "salvaged", "calls"), report)
	o.await(t, "trunkline cluster health", "0 critical, 1 warning") // of the single replica
	eventually(t, soon, func() error { return atLeast(0, len(fingerprint(t, dir))) })
}

// salvageCursor is where the subscription of fillForSalvage is in each partition.
const salvageCursor = 500

// fillForSalvage creates the topic calls with a subscription, and publishes until each partition's Raft log has lost its beginning.
func fillForSalvage(t *testing.T, e *env) map[protocol.Partition][]string {
	spec := client.TopicSpec{Partitions: procedurePartitions, Replicas: 1, TopicConfig: client.TopicConfig{Retention: 100 * time.Hour}}
	_, err := e.client.Admin().CreateTopic(deadline(t, soon), "calls", spec)
	require.NoError(t, err)
	n := publishRounds(t, e.client, "calls", procedurePartitions, 0, 20)
	eventually(t, soon, func() error {
		n = publishRounds(t, e.client, "calls", procedurePartitions, n, 1)
		snapshots, err := filepath.Glob(filepath.Join(e.Dir(), "broker-*/data/raft/host/*/snapshot-part-1[678]/*/snapshot-*/*.gbsnap"))
		require.NoError(t, err)
		return atLeast(len(snapshots), procedurePartitions)
	})
	placeCursor(t, e.client, "calls", procedurePartitions, salvageCursor)
	return recordsOf(t, e, "calls")
}

// damageOldestSegment overwrites the first batch of a partition directory, which is a small one and not linked.
func damageOldestSegment(t *testing.T, dir string) {
	flipAt(t, filepath.Join(dir, "data", "log.00000001", "00000000000000000000.log"), 100)
}

// requireSalvaged requires that a cluster has the topic calls with its settings, its cursors and all records but the first batch of
// partition 1, and that the report names exactly that batch.
func requireSalvaged(t *testing.T, e *env, want map[protocol.Partition][]string, export, report string) {
	m, err := archive.Verify(export)
	require.NoError(t, err)
	require.Len(t, m.Partitions[1].Gaps, 1)
	lost := m.Partitions[1].Gaps[0].To
	require.LessOrEqual(t, int(lost), smallRecords)
	require.Contains(t, report, fmt.Sprintf("partition 1: offsets 0 to %d are missing\n", lost-1))
	require.NotContains(t, report, "if there were any")
	want[1] = want[1][lost:]
	got := recordsOf(t, e, "calls")
	for p := range want {
		require.True(t, slices.Equal(want[p], got[p]), "partition %d has %d records, not the %d that were intact", p, len(got[p]), len(want[p]))
	}
	d, err := e.client.Admin().DescribeTopic(deadline(t, soon), "calls")
	require.NoError(t, err)
	require.Equal(t, 100*time.Hour, d.Config.Retention)
	cursors, err := e.client.Admin().Subscriptions(deadline(t, soon), "calls")
	require.NoError(t, err)
	at := map[protocol.Partition]protocol.Offset{}
	for _, c := range cursors {
		at[c.Partition] = c.Cursor
	}
	require.Equal(t, map[protocol.Partition]protocol.Offset{0: salvageCursor, 1: salvageCursor, 2: salvageCursor}, at)
}
