package recovery

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/cluster/meta"
	"github.com/trunkline/trunkline/broker/internal/raft/raftnode"
	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/protocol"
)

func TestTheBestCopyWouldWinAnElection(t *testing.T) {
	require.EqualValues(t, 2, bestOf([]survivingCopy{
		{Broker: 1, LogSummary: raftnode.LogSummary{LastTerm: 2, LastIndex: 90}},
		{Broker: 2, LogSummary: raftnode.LogSummary{LastTerm: 3, LastIndex: 20}, Fenced: true},
		{Broker: 3, LogSummary: raftnode.LogSummary{LastTerm: 3, LastIndex: 19, Commit: 19}},
		{Broker: 4, LogSummary: raftnode.LogSummary{LastTerm: 4, LastIndex: 99}, Damaged: true},
	}).Broker)
}

func TestWhichPartitionsAreRecovered(t *testing.T) {
	type ids = []protocol.BrokerID
	members := func(brokers ids) map[uint64]protocol.BrokerID {
		all := map[uint64]protocol.BrokerID{}
		for _, b := range brokers {
			all[uint64(b)] = b
		}
		return all
	}
	for name, tc := range map[string]struct {
		placed, voters, pending ids // Broker 1 has a log, unless voters is empty. Brokers 4 and 5 are lost.
		adds, damaged           protocol.BrokerID
		recovered               bool
	}{
		"a majority survives":              {placed: ids{1, 2, 4}, voters: ids{1, 2, 4}},
		"half survives":                    {placed: ids{1, 4}, voters: ids{1, 4}, recovered: true},
		"a survivor is damaged":            {placed: ids{1, 2, 4}, voters: ids{1, 2, 4}, damaged: 2, recovered: true},
		"damage unrelated to the loss":     {placed: ids{1}, voters: ids{1}, damaged: 1},
		"not started yet":                  {placed: ids{1, 2, 4}},
		"never started":                    {placed: ids{1, 4, 5}, recovered: true},
		"a lost learner is being promoted": {placed: ids{1, 2, 4}, adds: 5, voters: ids{1, 2, 4}, pending: ids{5}, recovered: true},
		"a move has saved the majority":    {placed: ids{1, 4, 5}, adds: 2, voters: ids{1, 2, 4}},
		"placed, but not forced yet":       {placed: ids{1}, voters: ids{1, 2, 3}, recovered: true},
		"forced":                           {placed: ids{1}, voters: ids{1}},
	} {
		p := &meta.Partition{Founders: tc.placed}
		for _, b := range tc.placed {
			p.Replicas = append(p.Replicas, meta.Replica{Broker: b, ReplicaID: uint64(b)})
		}
		if tc.adds != 0 {
			p.Move = &meta.Move{Add: meta.Replica{Broker: tc.adds, ReplicaID: uint64(tc.adds)}}
		}
		log := raftnode.LogSummary{LastIndex: uint64(len(tc.voters)), Voters: members(tc.voters), LastVoters: members(append(tc.pending, tc.voters...))}
		copies := []survivingCopy{{Broker: 1, LogSummary: log, Damaged: tc.damaged == 1}, {Broker: 2, Damaged: tc.damaged == 2}}
		c := census{lost: ids{4, 5}, survivors: ids{1, 2, 3}, copies: map[uint64][]survivingCopy{p.Shard: copies}}
		require.Equal(t, tc.recovered, c.affects(p) && !c.continues(p, new(bestOf(copies))), name)
	}
}

func TestAPartitionThatIsLostTwiceStillAdvances(t *testing.T) {
	k := casualty{Source: meta.Source{TP: protocol.TopicPartition{Topic: 1}, Empty: true}}
	first := k.restart(meta.Timeline{Generation: 1}, &survivingCopy{Next: 3 * state.OffsetStep})
	second := k.restart(meta.Timeline{Generation: 2}, &survivingCopy{})
	require.Greater(t, second.Index, first.Index+indexStep)
	require.Greater(t, second.Timeline.MaxOffset, first.Timeline.MaxOffset+state.OffsetStep)
}
