package client

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

func TestPlansAreMerged(t *testing.T) {
	move := wire.Move{ID: 7, Topic: 1, Partition: 3, Add: 4, Remove: 2}
	old := wire.Move{ID: 5, Topic: 1, Add: 4, Remove: 1}
	next := func(action string) []wire.PlannedStep { return []wire.PlannedStep{{Action: action, Topic: "calls"}} }
	answers := []*wire.ClusterPlan{
		{Broker: 1, MetadataVersion: 9, MetadataLeader: 2, Next: next("guess"), Moves: []wire.MoveProgress{{Move: old}, {Move: move}}},
		{Broker: 2, MetadataVersion: 10, MetadataLeader: 2, Next: next("begin"), LeftOut: 4, Notes: []string{"n"}, Moves: []wire.MoveProgress{{Move: move}}},
		{Broker: 3, MetadataVersion: 10, MetadataLeader: 2, Next: next("guess"), Moves: []wire.MoveProgress{
			{Move: move, Leads: true, Step: "promote", SinceMillis: 2000, Last: 50, Match: 40, Bytes: 1000},
		}},
		{Broker: 4, MetadataVersion: 10, MetadataLeader: 2, Moves: []wire.MoveProgress{{Move: move, Bytes: 800}}},
	}
	var p Plan
	p.merge(answers)
	require.Equal(t, Plan{
		Planner: 2, LeftOut: 4, Notes: []string{"n"}, Next: []PlannedStep{{Action: "begin", Topic: "calls"}},
		Moves: []MoveProgress{{
			Move: moveOf(move), Leader: 3, Step: "promote", Since: 2 * time.Second, Last: 50, Match: 40, Bytes: 1000, Copied: 800,
		}},
	}, p)

	p = Plan{}
	p.merge(answers[:1])
	require.True(t, p.Guessed, "the leader of the metadata did not answer")
	require.Equal(t, "guess", p.Next[0].Action)
	require.Len(t, p.Moves, 2)
}

// TestALeaderIsShownWhileSomebodyFollowsIt: the client remembers whom it heard of last, and that one may be gone.
func TestALeaderIsShownWhileSomebodyFollowsIt(t *testing.T) {
	says := func(leader protocol.BrokerID, next protocol.Offset) brokerResponse {
		return brokerResponse{resp: &wire.Response{PartitionState: &wire.PartitionStates{Partitions: []wire.PartitionState{{Leader: leader, Next: next}}}}}
	}
	gone := brokerResponse{err: errEmptyResponse}
	p := TopicPartition{Leader: 1, Epoch: 7, Replicas: []protocol.BrokerID{1, 2, 3}}
	for name, c := range map[string]struct {
		answers map[protocol.BrokerID]brokerResponse
		leader  protocol.BrokerID
		next    protocol.Offset
	}{
		"leads":                   {map[protocol.BrokerID]brokerResponse{1: says(1, 5), 2: says(1, 9), 3: gone}, 1, 5},
		"is slow to answer":       {map[protocol.BrokerID]brokerResponse{1: gone, 2: says(1, 9), 3: says(0, 8)}, 1, 9},
		"is gone, no majority":    {map[protocol.BrokerID]brokerResponse{1: gone, 2: gone, 3: says(0, 8)}, 0, 8},
		"lost its majority":       {map[protocol.BrokerID]brokerResponse{1: says(0, 9), 2: gone, 3: gone}, 0, 9},
		"nobody answers, so none": {map[protocol.BrokerID]brokerResponse{1: gone, 2: gone, 3: gone}, 0, 0},
	} {
		d := describe(p, c.answers)
		require.Equal(t, c.leader, d.Leader, name)
		require.Equal(t, c.next, d.Next, name)
		require.Equal(t, protocol.Epoch(7), d.Epoch, name)
	}
}

// TestWhatASeekLeft: a shift must be repeated only where it was not made.
func TestWhatASeekLeft(t *testing.T) {
	left := []protocol.Partition{2, 10}
	gone, refused := protocol.Errorf(protocol.CodeNotLeader, "gone"), protocol.Errorf(protocol.CodeInUse, "in use")
	for _, err := range []error{gone, refused} {
		require.ErrorContains(t, unchanged(left, false, err), "not known to be changed: partitions 2,10")
		require.ErrorIs(t, unchanged(left, false, err), err)
	}
	require.ErrorContains(t, unchanged(left, true, gone), "nothing was changed, partitions 2,10 are not ready: ")
	require.Equal(t, error(refused), unchanged(left, true, refused))
}
