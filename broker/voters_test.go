package broker

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/cluster/meta"
	"github.com/trunkline/trunkline/broker/internal/raft/raftnode"
	"github.com/trunkline/trunkline/protocol"
)

func (p *testCluster) awaitVoters(want ...protocol.BrokerID) {
	p.t.Helper()
	p.await("the voters", func() bool {
		return slices.Equal(want, slices.Sorted(slices.Values(p.any().meta.Image().Meta.Brokers()))) && p.recovered()
	})
}

// TestAFormerVoterVotesAgainAndRecovers damages a broker whose replica of the metadata no longer has the broker's ID.
func TestAFormerVoterVotesAgainAndRecovers(t *testing.T) {
	skipIfShort(t)
	simulate(t, func(t *testing.T) {
		p := newCluster(t, 4)
		p.awaitVoters(1, 2, 3)
		require.GreaterOrEqual(t, p.brokers[4].node.MetaReplica(), meta.FirstReplica)
		p.retire(1)
		p.awaitVoters(2, 3, 4)
		restore := func(files string) {
			p.close(4)
			p.corrupt(4, files)
			p.open(p.founder(4))
			p.await(files, p.recovered)
		}
		restore(journalFiles)
		restore("raft/host/*/snapshot-part-1/*/*/*.gbsnap")
		p.retire(2)
		p.awaitVoters(3, 4)
		restore(journalFiles)
		p.retire(3)
		p.awaitVoters(4)
		p.close(4)
		p.open(p.founder(4))
		p.topic("calls", 1, 1)
	})
}

func TestATopicOfTheBrokersThatAClientCreatedFollowsTheCluster(t *testing.T) {
	simulate(t, func(t *testing.T) {
		p := newClusterWith(t, 1, func(cfg Config) Config { cfg.Alarms.Topic = "alarms"; return cfg })
		p.topic("alarms", 1, 1)
		p.publish(3)
		p.open(p.joiner(2))
		p.open(p.joiner(3))
		p.await("three replicas", func() bool { _, at := p.partition("alarms"); return len(at.Replicas) == 3 })
		p.awaitVoters(1, 2, 3)
		p.retire(1)
		p.retire(2)
		p.awaitVoters(3)
	})
}

func TestAMoveEndsThatHasLostTheReplicaThatWasToStay(t *testing.T) {
	simulate(t, func(t *testing.T) {
		p := newClusterWith(t, 3, func(cfg Config) Config { cfg.Moves.RepairAfter = 5 * time.Second; return cfg })
		p.topic("calls", 1, 2)
		p.publish(3)
		tp, at := p.partition("calls")
		old, lost := at.Replicas[0].Broker, at.Replicas[1].Broker
		p.await("the preferred leader", func() bool { _, leads := p.brokers[old].controller.Leads(at.Shard); return leads })
		_, err := p.any().meta.BeginMove(t.Context(), meta.MoveSpec{TP: tp, Add: 6 - old - lost, Remove: old, Brokers: at.Brokers()})
		require.NoError(t, err)
		var is raftnode.Membership
		p.await("the promotion", func() bool { is, _ = p.brokers[old].node.Membership(t.Context(), at.Shard); return len(is.Voters) == 3 })
		p.close(lost)
		p.await("the lost replica is removed", func() bool { _, at = p.partition("calls"); return !slices.Contains(at.Brokers(), lost) })
		require.Len(t, at.Replicas, 2)
		require.Positive(t, p.log.count("did=keep"))
		p.publish(1)
	})
}
