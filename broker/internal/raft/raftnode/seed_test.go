package raftnode

import (
	"bytes"
	"io"
	"path/filepath"
	"testing"

	"github.com/lni/dragonboat/v4/statemachine"
	"github.com/stretchr/testify/require"
)

// snapshotSink passes on the snapshot from which it is recovered.
type snapshotSink struct {
	statemachine.IStateMachine
	got chan []byte
}

func (snapshotSink) Close() error { return nil }

func (s snapshotSink) RecoverFromSnapshot(r io.Reader, _ []statemachine.SnapshotFile, _ <-chan struct{}) error {
	content, err := io.ReadAll(r)
	s.got <- content
	return err
}

func TestSeededReplicasLeadAndFillEmptyOnes(t *testing.T) {
	c := newClusterOf(t, t.TempDir(), 2, 1)
	first := c.start(1)
	led, epoch := c.elect(first)
	c.publish(first, epoch, 1, 5, 100)
	applied := first.machine.Applied()
	require.NoError(t, first.machine.Sync())
	c.kill(1)

	content := bytes.Repeat([]byte("metadata"), snapshotBlockBytes/7)
	voters, learners := []Replica{{1, 1}}, []Replica{{2, 2}}
	storage, err := Load(Config{ClusterID: testCluster, Dir: filepath.Join(c.dir, "raft1"), JournalFileBytes: 256 << 10})
	require.NoError(t, err)
	require.NoError(t, storage.Seed(
		Seed{Shard: testShard, Replica: 1, Term: led.Term, Index: 1 << 44, Applied: applied, Voters: voters, Learners: learners},
		Seed{Shard: MetaShard, Replica: 1, Index: 1 << 44, Snapshot: content, Voters: voters, Learners: learners},
	))
	require.DirExists(t, snapshotDir(filepath.Join(c.dir, "raft1"), testCluster, testShard, 1), "Dragonboat would create these one by one")

	seeded, empty := c.start(1), c.start(2)
	_, epoch = c.elect(seeded)
	c.publish(seeded, epoch, 2, 5, 100)
	require.Greater(t, seeded.machine.Applied(), uint64(1<<44))
	c.same(seeded, empty)

	sink := snapshotSink{got: make(chan []byte, 2)}
	for _, b := range []*testBroker{empty, seeded} {
		require.NoError(t, b.node.StartMeta(Start{Join: true}, func(uint64, uint64) statemachine.IStateMachine { return sink }))
	}
	var e elections
	require.Eventually(t, func() bool { e.stand(seeded, MetaShard); return len(sink.got) == 2 }, soon, campaignWindow/10)
	for range 2 {
		require.True(t, bytes.Equal(content, <-sink.got))
	}
}
