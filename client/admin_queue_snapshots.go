package client

import (
	"context"
	"fmt"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// ExportQueue returns an opaque snapshot of a shared subscription on one partition, for package archive. It asks the
// broker replica, or the leader if that is 0.
func (a *Admin) ExportQueue(
	ctx context.Context, topic, subscription string, p protocol.Partition, replica protocol.BrokerID,
) ([]byte, error) {
	resp, err := a.doOnPartition(ctx, topic, p, replica, func(id protocol.TopicID) *wire.Request {
		r := &wire.ExportQueue{Topic: id, Partition: p, Subscription: subscription, Followed: replica != 0}
		return &wire.Request{ExportQueue: r}
	})
	if err == nil && resp.ExportQueue == nil {
		err = errEmptyResponse
	}
	if err != nil {
		return nil, fmt.Errorf("trunkline: export subscription %q of %s/%d: %w", subscription, topic, p, a.c.closedOr(err))
	}
	return resp.ExportQueue.Snapshot, nil
}

// ImportQueue creates a shared subscription on one partition from a snapshot, for package archive. Unless the
// partition is held, it leaves an existing one unchanged, and fails if that one would deliver messages that have ended
// in the snapshot. It requires the role manage.
func (a *Admin) ImportQueue(
	ctx context.Context, topic, subscription string, p protocol.Partition, policy PolicyInfo, snapshot []byte,
) (created bool, err error) {
	resp, err := a.doOnPartition(ctx, topic, p, 0, func(id protocol.TopicID) *wire.Request {
		r := &wire.ImportQueue{Topic: id, Partition: p, Subscription: subscription, Snapshot: snapshot}
		r.Policy = *policy.wire()
		r.Policy.Author = policy.Author
		return &wire.Request{ImportQueue: r}
	})
	if err == nil && resp.ImportQueue == nil {
		err = errEmptyResponse
	}
	if err != nil {
		return false, fmt.Errorf("trunkline: import subscription %q of %s/%d: %w", subscription, topic, p, a.c.closedOr(err))
	}
	return resp.ImportQueue.Created, nil
}

// doOnPartition sends an idempotent request to the broker replica, or to the partition's leader if that is 0.
func (a *Admin) doOnPartition(
	ctx context.Context, topic string, p protocol.Partition, replica protocol.BrokerID,
	request func(protocol.TopicID) *wire.Request,
) (*wire.Response, error) {
	t, err := a.c.topicIn(ctx, a.view, topic)
	if err != nil {
		return nil, err
	}
	defer a.c.cluster.Release(topic)
	switch {
	case int64(p) >= int64(len(t.Partitions)):
		return nil, protocol.Errorf(protocol.CodePartitionUnknown, "topic %q has %d partitions", topic, len(t.Partitions))
	case replica != 0:
		return a.c.doOnNamed(ctx, replica, request(t.ID))
	}
	return a.c.cluster.DoOnLeader(ctx, protocol.TopicPartition{Topic: t.ID, Partition: p}, request(t.ID))
}
