package native

import (
	"slices"
	"sync"
	"sync/atomic"

	"github.com/trunkline/trunkline/broker/internal/backend"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/frame"
	"github.com/trunkline/trunkline/protocol/wire"
)

// fullMetadata is the metadata of the whole cluster in one frame. It is encoded on demand, and shared by all clients.
type fullMetadata struct {
	cfg   Config
	stale atomic.Bool

	mu    sync.Mutex // guards the following
	frame []byte
	since backend.LeaderChanges // what came after the image; nil: there is none yet
	later []byte                // the same in frames; what is in it never changes
}

// frames returns the image and the leader changes since.
func (w *fullMetadata) frames() [][]byte {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.stale.Swap(false) || w.since == nil || len(w.later) > max(len(w.frame), 1<<20) {
		w.since = w.cfg.Leaders.Follow()
		w.since.Take() // the image has them
		w.frame, w.later = w.encode(), nil
	}
	w.later = appendLeaders(w.later, w.since.Take())
	return [][]byte{w.frame, w.later}
}

// encode returns nothing if the metadata does not fit into a frame: clients keep what they have, and the log says so.
func (w *fullMetadata) encode() []byte {
	b := wire.AppendFrame(nil, protocol.KindMetadata, w.cfg.Metadata.Select(&wire.MetadataRequest{}, nil))
	if size := len(b) - frame.HeaderSize; size > protocol.MaxMetadataBytes {
		w.cfg.Log.Error("the metadata is too large to be pushed to clients",
			"bytes", size, "limit", protocol.MaxMetadataBytes)
		return nil
	}
	return b
}

// changedBrokers returns what is different in next; nil: nothing is.
func changedBrokers(old, next *backend.Catalog) *wire.MetadataChange {
	m := wire.MetadataChange{Version: next.Version}
	before := make(map[protocol.BrokerID]wire.BrokerInfo, len(old.Brokers))
	for _, b := range old.Brokers {
		before[b.ID] = b
	}
	for _, b := range next.Brokers {
		if was, known := before[b.ID]; !known || was != b {
			m.Brokers = append(m.Brokers, b)
		}
		delete(before, b.ID)
	}
	for id := range before {
		m.GoneBrokers = append(m.GoneBrokers, id)
	}
	if m.Brokers == nil && m.GoneBrokers == nil {
		return nil
	}
	return &m
}

// sameShape compares topics without the placement of their partitions. A nil topic differs from every topic.
func sameShape(a, b *wire.TopicInfo) bool {
	return a != nil && b != nil && a.ID == b.ID && a.Config == b.Config && a.Replicas == b.Replicas && len(a.Partitions) == len(b.Partitions)
}

// sameTopic compares topics without their leaders.
func sameTopic(a, b *wire.TopicInfo) bool {
	if !sameShape(a, b) {
		return false
	}
	return len(a.Partitions) == 0 || &a.Partitions[0] == &b.Partitions[0] || // what did not change is shared
		slices.EqualFunc(a.Partitions, b.Partitions, func(p, q wire.PartitionInfo) bool { return slices.Equal(p.Replicas, q.Replicas) })
}
