package datadir

import (
	"maps"
	"slices"

	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
)

// Found durably makes this broker one of the given founders. It must be called before Raft starts.
func (d *Dir) Found(founders map[protocol.BrokerID]Peer) error {
	return d.Update(func(id *Identity) bool {
		id.Founders, id.FoundingSeeds = slices.Sorted(maps.Keys(founders)), founders
		d.Founders, d.Founding = id.Founders, true
		return true
	})
}

// Inherits reports whether the broker has taken over replicas from another data directory.
func (i Identity) Inherits() bool { return i.Former != nil && *i.Former != ID{} }

// LearnFromPeer is Learn for a list that another broker has reported. It signals PeerMoved if the list is news.
func (d *Dir) LearnFromPeer(version uint64, level protocol.Level, peers map[protocol.BrokerID]Peer) error {
	if maps.Equal(d.Identity().Peers, peers) {
		return nil
	}
	defer wait.Signal(d.moved)
	_, err := d.Learn(version, level, peers)
	return err
}
