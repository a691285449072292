package queue

import (
	"context"

	"github.com/trunkline/trunkline/internal/engine/offsetset"
	"github.com/trunkline/trunkline/internal/engine/queuesnapshot"
	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// ExportPartition is a Partition whose subscriptions can be exported.
type ExportPartition interface {
	Partition
	// Handled returns the offsets that some subscription has acknowledged or ended.
	Handled() offsetset.Set
}

// Export returns the snapshot of a shared subscription, as far as the local replica has applied it.
func Export(p ExportPartition, r *wire.ExportQueue) (*wire.QueueSnapshot, error) {
	if _, _, leads := p.Leading(); !leads && !r.Followed {
		return nil, protocol.Errorf(protocol.CodeNotLeader, "this broker does not lead the partition")
	}
	if err := p.Ready(); err != nil {
		return nil, err
	}
	acks := p.JobAcks(r.Subscription) // first, because the step that ends a job also removes its acknowledgement
	var snapshot []byte
	switch q, shared := p.Queue(r.Subscription); {
	case shared:
		snapshot = q.Snapshot(acks).Encode()
	case r.Subscription == "":
		snapshot = (&queuesnapshot.Snapshot{Final: p.Handled()}).Encode()
	default:
		return nil, protocol.Errorf(protocol.CodeNotFound, "the topic has no shared subscription %.64q", r.Subscription)
	}
	if len(snapshot) > wire.MaxQueueSnapshotBytes {
		return nil, protocol.Errorf(protocol.CodeLimitExceeded, "the state of its messages takes %d bytes, and the limit is %d",
			len(snapshot), wire.MaxQueueSnapshotBytes)
	}
	return &wire.QueueSnapshot{Snapshot: snapshot}, nil
}

// Import creates a shared subscription from a snapshot on a partition that is led here, and serves it.
func (m *Manager) Import(ctx context.Context, p Partition, r *wire.ImportQueue) (*wire.ImportQueueOK, error) {
	tp, name := protocol.TopicPartition{Topic: r.Topic, Partition: r.Partition}, r.Subscription
	if name == "" {
		return &wire.ImportQueueOK{}, importHandled(ctx, p, r.Snapshot)
	}
	if !protocol.ValidName(name) {
		return nil, protocol.Errorf(protocol.CodeInvalidName, "subscription %.64q", name)
	}
	if err := m.CheckPolicy(r.Topic, name, &r.Policy); err != nil {
		return nil, err
	}
	if m.cfg.Consumers != nil && len(m.cfg.Consumers(tp, name)) > 0 {
		return nil, protocol.Errorf(protocol.CodeInUse, "subscription %s has exclusive consumers: stop them", name)
	}
	result, err := p.Do(ctx, state.QueueImport(name, r.Policy.Append(nil), r.Snapshot))
	if err != nil {
		return nil, err
	}
	if result.B > 0 {
		return nil, protocol.Errorf(protocol.CodeInvalidRequest,
			"the subscription already exists, and would deliver %d finished messages again: delete it first", result.B)
	}
	if q := m.queue(tp, name); q != nil && result.A == 1 { // the snapshot has replaced its state
		q.requestReload()
	}
	if _, lost, leads := p.Leading(); leads {
		m.serve(tp, name, p, lost, nil)
	}
	if m.cfg.Registry != nil {
		m.cfg.Registry.Register(ctx, r.Topic, name, true, nil)
	}
	return &wire.ImportQueueOK{Created: result.A == 1}, nil
}

func importHandled(ctx context.Context, p Partition, encoded []byte) error {
	snapshot, err := queuesnapshot.Decode(encoded)
	if err != nil {
		return protocol.Errorf(protocol.CodeInvalidRequest, "%v", err)
	}
	_, err = p.Do(ctx, state.MarkHandled(snapshot.Final))
	return err
}
