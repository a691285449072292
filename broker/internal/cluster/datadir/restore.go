package datadir

import (
	"github.com/trunkline/trunkline/broker/internal/cluster/meta"
	"github.com/trunkline/trunkline/internal/archive"
	"github.com/trunkline/trunkline/protocol"
)

// Source names the archive and the time of which a cluster is a copy. The zero value means that it is none.
type Source struct {
	URL string `json:"url,omitempty"`
	At  string `json:"at,omitempty"`
}

// String describes the source for a message.
func (s Source) String() string {
	switch {
	case s.URL == "":
		return "nothing"
	case s.At == "":
		return s.URL
	}
	return s.URL + " at " + s.At
}

// PendingRestore returns the timeline that this broker has agreed to restore, or nil if it has none or has finished.
func (i Identity) PendingRestore() *archive.Timeline {
	if i.Registered() {
		return nil
	}
	return i.Restore
}

// Activate durably makes the directory that of a registered broker of an image with which a timeline begins. It must be
// called before Raft starts, and after everything else is durable.
func (d *Dir) Activate(im *meta.Image) error {
	return d.Update(func(id *Identity) bool {
		id.Peers, id.PeersVersion, id.Level = map[protocol.BrokerID]Peer{}, im.Version, im.Level
		for _, b := range im.Brokers() {
			id.Peers[b.ID] = Peer{Raft: b.RaftAddr, Dir: ID(b.DirID)}
		}
		id.DirID, id.Founders, id.FoundingSeeds, id.Duplicate = id.Peers[id.Broker].Dir, nil, nil, false
		id.AccessOn, id.AccessVersion, id.AccessPending = im.Access.On, im.Version, false
		// Like a broker that has joined, this one must not stop because a peer of an older timeline refuses it.
		id.Former = new(ID)
		return true
	})
}
