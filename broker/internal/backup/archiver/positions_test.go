package archiver

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/cluster/meta"
	"github.com/trunkline/trunkline/broker/internal/raft/raftnode"
	"github.com/trunkline/trunkline/internal/archive"
	"github.com/trunkline/trunkline/protocol"
)

func replicaOn(id protocol.BrokerID) meta.Replica {
	return meta.Replica{Broker: id, ReplicaID: uint64(id)}
}

// threeVoters returns an image whose only group is on brokers 1 to 3, and a witness for each of the given brokers.
func threeVoters(ids ...protocol.BrokerID) (im *meta.Image, w witnesses) {
	for _, id := range ids {
		p := &peer{id: id}
		p.Logs = map[uint64]raftnode.LogState{1: {Replica: uint64(id), Last: raftnode.Position{Term: 10 - uint64(id), Index: uint64(id)}}}
		w = append(w, p)
	}
	return &meta.Image{Meta: meta.Partition{Shard: 1, Replicas: []meta.Replica{replicaOn(1), replicaOn(2), replicaOn(3)}}}, w
}

func TestASlowBrokerIsHeldOnlyIfAMajorityNeedsIt(t *testing.T) {
	im, w := threeVoters(1, 3, 4, 2)
	require.Equal(t, w[:2], w.fewest(im))
	im.Meta.Move = &meta.Move{Add: replicaOn(4), Remove: replicaOn(3)}
	require.Equal(t, w[:3], w.fewest(im), "the new voters need a majority too")
	require.False(t, witnesses{w[0], w[2]}.cover(im), "and so do the old ones")
}

func TestReplicasThatMayHaveForgottenDoNotCount(t *testing.T) {
	for name, spoil := range map[string]func(*peer){
		"fenced":   func(p *peer) { p.Fenced = []uint64{1} },
		"outdated": func(p *peer) { p.AllFenced = true },
		"replaced": func(p *peer) { p.Logs[1] = raftnode.LogState{Replica: 99, Last: raftnode.Position{Term: 99}} },
	} {
		im, w := threeVoters(1, 2, 3)
		spoil(w[0])
		require.False(t, w[:2].cover(im), name)
		last, _ := w.highest(group{Partition: &im.Meta})
		require.Equal(t, raftnode.Position{Term: 8, Index: 2}, last, name)
	}
}

func TestABaseMustReachTheCommandsThatFollowIt(t *testing.T) {
	with := func(base uint64) *draft {
		d := &draft{broken: true, Group: archive.Group{After: 10, Position: archive.Position{Term: 2, Index: 20}, Commands: make([]archive.Ref, 1)}}
		d.addBase(&archive.Base{Index: base})
		return d
	}
	require.True(t, with(9).awaitsBase())
	require.Len(t, with(15).Commands, 1)
	require.EqualValues(t, 15, with(15).After)
	require.Empty(t, with(25).Commands)
	require.Equal(t, archive.Position{Index: 25}, with(25).Position)
}

func TestBasesAreDueOnlyForChangedGroups(t *testing.T) {
	late := &archive.Cut{Seq: 3 * baseEveryCuts, Oldest: 1}
	large := archive.Group{Since: 5, Base: &archive.Base{Bytes: 1 << 30}}
	require.False(t, baseDue(archive.Group{}, late))
	require.False(t, baseDue(archive.Group{Since: late.Seq - 5}, late))
	require.True(t, baseDue(archive.Group{Since: 5}, late))
	require.False(t, baseDue(large, late))
	require.True(t, baseDue(large, &archive.Cut{Seq: 9, Oldest: 5}), "its commands have expired")
}
