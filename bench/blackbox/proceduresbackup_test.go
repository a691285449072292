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
	"github.com/trunkline/trunkline/protocol"
)

// backUp does the first part of export.md while records flow, and restores to another cluster. It returns the rest of the page.
func (s *site) backUp(t *testing.T) *page {
	dir := filepath.Join(s.dir, "backup")
	require.NoError(t, os.Mkdir(dir, 0o700))
	o := *s.operator
	o.standIns = []string{"/backup", dir, "NAME", "calls", "DIR", filepath.Join(dir, "salvaged"), "FILE", filepath.Join(dir, "last")}
	p := o.open(t, "backup")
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
	o.context = s.Context()
	return p
}

// salvage loses two of the brokers 1, 3 and 4 for good, and goes on in a new cluster as export.md says.
func (s *site) salvage(t *testing.T, p *page) {
	p.through(t, "cluster backup --out FILE")
	want, acked := recordsOf(t, s.env, "calls"), s.sent.ackedOf()
	s.settled(t)
	for _, id := range []int{1, 3} {
		require.NoError(t, s.Kill(deadline(t, 10*time.Second), id))
	}
	s.awaitNoLeader(t)
	p.context = filepath.Join(s.dir, "data4", "context.json")
	p.through(t, "topic verify DIR")

	fresh := up(t, 3, nil)
	p.context = fresh.Context()
	p.through(t, "cluster restore FILE")
	p.must(t, p.take(t, "topic import --cursors FILE").text+" DIR")
	p.end(t)
	requireBeginnings(t, want, recordsOf(t, fresh, "calls"), acked)
	requireSubscription(t, fresh)
}

// salvageWithin goes the other way of export.md: two of five brokers are lost, and with them the majority of a partition, but
// the metadata has a leader. Records flow all the time on a topic with five replicas.
func salvageWithin(t *testing.T, done ledger) {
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
	o.context, o.standIns = m.Context(), []string{"NAME", "calls", "DIR", "salvaged", "FILE", "last"}
	p := o.openFrom(t, "backup", "cluster backup --out FILE")
	p.through(t, "cluster backup")
	d, err := m.client.Admin().DescribeTopic(deadline(t, soon), "calls")
	require.NoError(t, err)
	lost := d.Partitions[0].Replicas[:2]
	for _, id := range lost {
		require.NoError(t, m.Kill(deadline(t, soon), int(id)))
	}
	o.wrong(t, "trunkline cluster health", "export.md#a-majority-is-gone-for-good")
	m.awaitNoLeader(t)
	p.through(t, "topic verify DIR")
	o.must(t, "trunkline topic import DIR --topic look")
	require.Equal(t, want, recordsOf(t, m.env, "look"))
	o.must(t, "trunkline topic delete calls")
	p.skip(t, "cluster restore", "the metadata has a leader")
	o.must(t, p.take(t, "topic import --cursors FILE").text+" DIR")
	p.end(t)

	o.wrong(t, fmt.Sprint("trunkline broker decommission ", lost[0]), "Add brokers")
	for range lost {
		_, err := m.Join(deadline(t, time.Minute))
		require.NoError(t, err)
	}
	for _, id := range lost {
		o.must(t, fmt.Sprint("trunkline broker decommission ", id))
		require.NoError(t, m.Remove(int(id)))
	}
	require.Equal(t, want, recordsOf(t, m.env, "calls"))
	requireSubscription(t, m.env)
	sturdy.progress(t, 10)
	h := sturdy.finish(t)
	m.requireKept(t, "sturdy", h)
	readSturdy.requireAll(t, len(h[0]))
}

// awaitNoLeader waits for what step 3 of export.md describes: who has lost its majority leads for some seconds more.
func (e *env) awaitNoLeader(t *testing.T) {
	t.Helper()
	e.awaitReplicas(t, "nobody leads without a majority", func(p *client.PartitionDescription, r client.ReplicaState) bool {
		answering := slices.DeleteFunc(slices.Clone(p.States), func(r client.ReplicaState) bool { return r.Err != nil })
		return !r.Leading || len(answering) > len(p.Replicas)/2
	})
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
