package backend

import (
	"context"

	"github.com/trunkline/trunkline/internal/engine/queue"
	"github.com/trunkline/trunkline/internal/engine/queuesnapshot"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// exportQueue returns the snapshot of a shared subscription on one partition.
func (b *Backend) exportQueue(r *wire.ExportQueue) (*wire.QueueSnapshot, error) {
	tp := protocol.TopicPartition{Topic: r.Topic, Partition: r.Partition}
	part, err := b.cfg.Find(tp)
	if err != nil {
		return nil, err
	}
	snapshot, err := queue.Export(part, r)
	if err != nil {
		return nil, b.cfg.Hinted(tp, err)
	}
	return snapshot, nil
}

// checkImportQueue requires the right to manage the topic, because a snapshot finishes messages that no worker has had.
// A pending forward names the identity on whose behalf it is written, so only an administrator may import one.
func (p *Principal) checkImportQueue(r *wire.ImportQueue) error {
	t, err := p.b.cfg.Topic(r.Topic)
	if err == nil {
		err = p.checkTopicByID(protocol.RoleManage, &t, "")
	}
	if err == nil {
		err = p.checkDeadLetterTopic(&r.Policy)
	}
	if err != nil {
		return err
	}
	snapshot, err := queuesnapshot.Decode(r.Snapshot)
	if err != nil {
		return protocol.Errorf(protocol.CodeInvalidRequest, "%v", err)
	}
	for _, j := range snapshot.Jobs {
		if j.Outputs&queuesnapshot.Forward != 0 {
			return p.checkCluster(protocol.RoleAdminister)
		}
	}
	return nil
}

// importQueue creates a shared subscription from a snapshot, on a partition that this broker leads.
func (p *Principal) importQueue(ctx context.Context, r *wire.ImportQueue) (*wire.ImportQueueOK, error) {
	tp := protocol.TopicPartition{Topic: r.Topic, Partition: r.Partition}
	part, err := p.b.cfg.Find(tp)
	if err != nil {
		return nil, err
	}
	if err := p.b.checkShared(r.Topic, r.Subscription, &r.Policy); err != nil {
		return nil, err
	}
	p.b.registry.ForgetFormerOwner(ctx, r.Topic, r.Subscription, p.b.cfg.Now())
	p.setAuthor(&r.Policy, r.Topic, r.Subscription, false)
	imported, err := p.b.queues.Import(ctx, part, r)
	if err != nil {
		return nil, p.b.cfg.Hinted(tp, err)
	}
	return imported, nil
}
