package fakebroker

import (
	"context"

	"github.com/trunkline/trunkline/internal/engine/offsetset"
	"github.com/trunkline/trunkline/internal/engine/queue"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// Handled implements queue.ExportPartition.
func (r replica) Handled() offsetset.Set {
	defer r.lock()()
	return r.p.st.Handled()
}

func (s *session) exportQueue(r *wire.ExportQueue) (*wire.QueueSnapshot, error) {
	p, ok := s.n.c.replica(s.n.id, protocol.TopicPartition{Topic: r.Topic, Partition: r.Partition})
	if !ok {
		return nil, protocol.Errorf(protocol.CodeNotLeader, "node %d does not have the partition", s.n.id)
	}
	snapshot, err := queue.Export(p, r)
	return snapshot, p.withLeaderHint(err)
}

func (s *session) importQueue(ctx context.Context, m *managers, r *wire.ImportQueue) (*wire.ImportQueueOK, error) {
	p, err := s.leaderReplica(protocol.TopicPartition{Topic: r.Topic, Partition: r.Partition})
	if err != nil {
		return nil, err
	}
	if err := s.n.c.checkShared(r.Topic, &r.Policy); err != nil {
		return nil, err
	}
	s.setAuthor(&r.Policy, r.Topic, r.Subscription, false)
	return m.queues.Import(ctx, p, r)
}
