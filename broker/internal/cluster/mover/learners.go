package mover

import (
	"context"
	"fmt"

	"github.com/trunkline/trunkline/broker/internal/cluster/meta"
	"github.com/trunkline/trunkline/broker/internal/raft/raftnode"
)

// learners does one change towards this: each registered broker has a replica of the metadata shard, unless it was removed
// as a voter, and no retired one has. It asks Raft for the membership only when the image is another than the one for which nothing was to be done.
func (m *Mover) learners(ctx context.Context, im *meta.Image) error {
	if m.settled.Load() == im {
		return nil
	}
	is, err := m.cfg.Raft.Membership(ctx, raftnode.MetaShard)
	if err != nil {
		return fmt.Errorf("read the membership: %w", err)
	}
	for id, b := range is.Learners { // Removals come first, because Raft refuses a second replica on a broker.
		if im.Retired(b) && id < im.NextReplica || id < im.MetaReplica(b) {
			m.cfg.Log.Info("removing broker from the metadata shard", "member", uint64(b))
			return m.cfg.Raft.RemoveReplica(ctx, raftnode.MetaShard, id, is.ConfigChangeID)
		}
	}
	for _, b := range im.Brokers() {
		id := b.Replica()
		_, voter := is.Voters[id]
		_, learner := is.Learners[id]
		_, gone := is.Removed[id] // it is about to be retired, or to be assigned a new replica
		if voter || learner || gone {
			continue
		}
		m.cfg.Log.Info("adding broker to the metadata shard", "member", uint64(b.ID))
		return m.cfg.Raft.AddLearner(ctx, raftnode.MetaShard, raftnode.Replica{Broker: b.ID, ReplicaID: id}, is.ConfigChangeID)
	}
	m.settled.Store(im)
	return nil
}
