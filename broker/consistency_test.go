package broker

import (
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/cluster/meta"
	"github.com/trunkline/trunkline/broker/internal/raft/raftnode"
	"github.com/trunkline/trunkline/broker/internal/replica/consistency"
	"github.com/trunkline/trunkline/protocol"
)

// forkMajority runs lost on all three brokers, and then puts brokers 2 and 3 back to the time before. Broker 1 stays down.
func (p *testCluster) forkMajority(lost func()) {
	p.await("settled", p.settled)
	p.closeAll()
	old, sent := tempDir(p.t), maps.Clone(p.sent)
	for _, m := range p.members {
		copyDir(p.t, p.config(m.ID).DataDir, host.FS, filepath.Join(old, fmt.Sprint(m.ID)))
		p.open(p.founder(m.ID))
	}
	p.await("ready", p.ready)
	lost()
	p.await("settled", p.settled)
	p.closeAll()
	p.sent = sent
	for id := protocol.BrokerID(2); id <= 3; id++ {
		require.NoError(p.t, host.FS.RemoveAll(p.config(id).DataDir))
		require.NoError(p.t, host.FS.Rename(filepath.Join(old, fmt.Sprint(id)), p.config(id).DataDir))
		p.open(p.founder(id))
	}
	p.await("ready", p.ready)
}

func (p *testCluster) allHold(tp protocol.TopicPartition) func() bool {
	return func() bool {
		return !slices.ContainsFunc(slices.Collect(maps.Values(p.brokers)), func(b *Broker) bool { return !b.comparer.Diverged(tp) })
	}
}

// TestASnapshotNeverReplacesTheIntactCopy: the restored majority has compacted its log, so Raft has only a snapshot for broker 1.
func TestASnapshotNeverReplacesTheIntactCopy(t *testing.T) {
	skipIfShort(t)
	simulate(t, func(t *testing.T) {
		p := newCluster(t, 3)
		p.topic("calls", 1, 3)
		p.publish(2)
		p.forkMajority(func() { p.publish(3) })
		p.publish(20)
		tp := protocol.TopicPartition{Topic: 1}
		placed, _ := p.any().meta.Image().Partition(tp)
		for _, b := range p.brokers {
			replica, _ := b.controller.Get(tp)
			p.await("applied", func() bool { _, next := replica.FSM().Bounds(); return next == 22 })
			require.NoError(t, b.node.Compact(t.Context(), placed.Shard, replica.FSM().Applied()-1))
		}

		one := p.open(p.founder(1))
		require.False(t, one.comparer.MayInstall(placed.Shard, 2), "whether or not a round came first")
		p.await("all know", p.allHold(tp))
		require.False(t, p.brokers[2].comparer.MaySend(placed.Shard))
		require.ErrorIs(t, p.brokers[2].comparer.confirm(t.Context(), placed.Shard, 1), consistency.ErrDiverged, "it would not be promoted")
		p.publish(5)
		p.closeAll()

		one = p.open(p.founder(1))
		require.True(t, one.comparer.Diverged(tp), "no peer runs that could tell it again")
		p.await("its replica runs", func() bool { return one.comparer.Replica(tp) != nil })
		reports, err := one.verifyReplicas(t.Context(), "calls")
		require.NoError(t, err)
		require.EqualValues(t, 5, reports.Replicas[0].Next)
	})
}

func TestDivergedMetadataFreezesEveryPartition(t *testing.T) {
	skipIfShort(t)
	simulate(t, func(t *testing.T) {
		p := newCluster(t, 3)
		p.topic("calls", 1, 3)
		p.forkMajority(func() { p.topic("lost", 1, 3) })
		p.topic("new", 1, 3)
		one := p.open(p.founder(1))
		p.await("all know", p.allHold(meta.Metadata))
		require.False(t, one.comparer.MayInstall(raftnode.MetaShard, 2))
		require.True(t, p.brokers[3].comparer.frozen(protocol.TopicPartition{Topic: 1}))
		_, kept := one.meta.Image().TopicNamed("lost")
		require.True(t, kept)
	})
}
