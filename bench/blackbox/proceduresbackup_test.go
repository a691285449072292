//go:build mix

package blackbox

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/bench/testbed"
	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/protocol"
)

// backUp does what the manual says about exports while records flow, and restores to another cluster.
func (s *site) backUp(t *testing.T) {
	dir := filepath.Join(s.dir, "backup")
	require.NoError(t, os.Mkdir(dir, 0o700))
	o := *s.operator
	o.standIns = []string{"/copy", dir}
	p := o.open(t, "copying")
	acked := s.sent.ackedOf()
	p.through(t, "cluster backup")

	spare := up(t, 3, nil)
	o.context = spare.Context()
	p.through(t, "topic import")
	requireBeginnings(t, recordsOf(t, s.env, "calls"), recordsOf(t, spare, "calls"), acked)
	requireSubscription(t, spare)
	p.must(t, "trunkline topic create copy; echo '+41-44 ring' | trunkline pub calls --key-field 1")
	p.must(t, p.take(t, "pipefail").text+"\n"+p.take(t, "| jq").text)
	require.Equal(t, "+41-44 ring\n", p.must(t, "trunkline read copy --stop-at-end"))
}

// recoverAlone loses two of the brokers 1, 3 and 4, and with them every majority.
func (s *site) recoverAlone(t *testing.T) {
	want, acked := recordsOf(t, s.env, "calls"), s.sent.ackedOf()
	s.settled(t)
	o := *s.operator
	o.context = filepath.Join(s.dir, "data4", "context.json")
	survivor, err := testbed.Connect(deadline(t, soon), o.context, t.Name()) // the token of broker 1 ends with that broker
	require.NoError(t, err)
	defer survivor.Close(t.Context())
	o.recoverWithout(t, s.env, 1, 3)
	requireBeginnings(t, want, recordsOf(t, &env{client: survivor}, "calls"), acked)
	o.must(t, "trunkline topic create afterwards; echo ring | trunkline pub calls")
}

// recoverWithout kills two brokers, and follows recovery.md.
func (o *operator) recoverWithout(t *testing.T, e *env, first, second protocol.BrokerID) {
	lost := fmt.Sprintf("--lost %d,%d", min(first, second), max(first, second))
	require.NoError(t, e.Kill(deadline(t, soon), int(first)))
	o.wrong(t, "trunkline cluster recover --yes "+lost, "is not lost")
	require.NoError(t, e.Kill(deadline(t, soon), int(second)))
	o.await(t, "trunkline cluster health", "recovery.md#a-majority-is-lost")
	o.standIns = []string{"--lost 4,5", lost}
	p := o.openFrom(t, "recovery", "cluster recover")
	require.Contains(t, p.through(t, "--dry-run"), "calls/0")
	require.Contains(t, p.confirmed(t, "cluster recover"), "has recovered")
}

// recoverPartitions loses two of five brokers, and with them the majority of a partition, but not that of the metadata.
// Records flow all the time on a topic with five replicas.
func recoverPartitions(t *testing.T, done ledger) {
	m := &mix{env: up(t, 5, map[string]string{"moves.calm_after": "500ms", "moves.repair_after": "2s"})}
	m.createTopic(t, "calls", procedurePartitions, 3)
	m.createTopic(t, "sturdy", 1, 5)
	calls, read := m.startStream(t, "calls", procedurePartitions, 5*time.Millisecond), m.follow(t, "calls")
	sturdy, readSturdy := m.startStream(t, "sturdy", 1, 20*time.Millisecond), m.follow(t, "sturdy")
	calls.progress(t, 50)
	read.requireAll(t, len(calls.finish(t)[0]))
	m.awaitReplicas(t, "all have everything, so that nothing is lost", func(p *client.PartitionDescription, r client.ReplicaState) bool {
		return r.Err == nil && r.Next == p.Next
	})
	want := recordsOf(t, m.env, "calls")

	o := newOperator(t, done, binaries)
	o.context = m.Context()
	d, err := m.client.Admin().DescribeTopic(deadline(t, soon), "calls")
	require.NoError(t, err)
	lost := d.Partitions[0].Replicas[:2]
	o.recoverWithout(t, m.env, lost[0], lost[1])
	for range lost {
		_, err := m.Join(deadline(t, time.Minute))
		require.NoError(t, err)
	}
	for _, id := range lost {
		require.NoError(t, m.Remove(int(id)))
	}
	m.awaitReplicas(t, "replication has returned", func(p *client.PartitionDescription, r client.ReplicaState) bool {
		return len(p.Replicas) == 3 && r.Err == nil && r.Next == p.Next
	})
	require.Equal(t, want, recordsOf(t, m.env, "calls"))
	requireSubscription(t, m.env)
	sturdy.progress(t, 10)
	h := sturdy.finish(t)
	m.requireKept(t, "sturdy", h)
	readSturdy.requireAll(t, len(h[0]))
}

// awaitReplicas waits until something is true of each replica of calls.
func (e *env) awaitReplicas(t *testing.T, what string, is func(*client.PartitionDescription, client.ReplicaState) bool) {
	t.Helper()
	eventually(t, time.Minute, func() error {
		d, err := e.client.Admin().DescribeTopic(deadline(t, soon), "calls")
		if err != nil {
			return err
		}
		for _, p := range d.Partitions {
			for _, r := range p.States {
				if !is(&p, r) {
					return fmt.Errorf("%s: partition %d: %+v", what, p.Partition, r)
				}
			}
		}
		return nil
	})
}

// requireBeginnings requires that a copy has the first records of each partition, and at least so many.
func requireBeginnings(t *testing.T, original, copied map[protocol.Partition][]string, atLeast []int) {
	t.Helper()
	for p, n := range atLeast {
		got := copied[protocol.Partition(p)]
		require.GreaterOrEqual(t, len(got), n, "partition %d", p)
		require.Equal(t, original[protocol.Partition(p)][:len(got)], got, "partition %d", p)
	}
}

// requireSubscription requires that the site's consumer would go on where it was, and not at the beginning.
func requireSubscription(t *testing.T, e *env) {
	t.Helper()
	cursors, err := e.client.Admin().Subscriptions(deadline(t, soon), "calls")
	require.NoError(t, err)
	require.Len(t, cursors, procedurePartitions)
	for _, c := range cursors {
		require.Positive(t, c.Cursor, "partition %d", c.Partition)
	}
}
