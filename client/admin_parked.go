package client

import (
	"context"
	"fmt"
	"time"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// ParkedKey is a key of a shared subscription whose messages wait; see Worker.Park and Client.Wake.
type ParkedKey struct {
	Partition protocol.Partition
	Key       string
	Left      time.Duration // until they are ready by themselves; 0: not before somebody wakes the key
}

// ParkedKeys lists the parked keys of a shared subscription, by partition and key.
func (a *Admin) ParkedKeys(ctx context.Context, topic, subscription string) ([]ParkedKey, error) {
	states, err := a.Subscriptions(ctx, topic)
	if err != nil {
		return nil, err
	}
	known := false
	var out []ParkedKey
	for _, s := range states {
		if s.Subscription != subscription || s.Queue == nil {
			continue
		}
		known = true
		if s.Queue.ParkedKeys == 0 {
			continue
		}
		if out, err = a.parkedOn(ctx, topic, s.Partition, subscription, out); err != nil {
			return nil, fmt.Errorf("trunkline: parked keys of %q: %w", subscription, a.c.closedOr(err))
		}
	}
	if !known {
		return nil, fmt.Errorf("trunkline: parked keys of %q: %w", subscription,
			protocol.Errorf(protocol.CodeNotFound, "the topic has no such shared subscription"))
	}
	return out, nil
}

// parkedOn appends those of one partition.
func (a *Admin) parkedOn(ctx context.Context, topic string, p protocol.Partition, subscription string, out []ParkedKey) ([]ParkedKey, error) {
	info, err := a.c.cluster.Topic(ctx, topic)
	if err != nil {
		return nil, err
	}
	defer a.c.cluster.Release(topic)
	for after := ""; ; {
		l, _ := a.c.cluster.Leader(protocol.TopicPartition{Topic: info.ID, Partition: p})
		resp, err := a.c.cluster.DoOn(ctx, l.Broker, &wire.Request{ListParked: &wire.ListParked{
			Topic: info.ID, Partition: p, Subscription: subscription, After: after,
		}})
		if err == nil && resp.ListParked == nil {
			err = errEmptyResponse
		}
		if err != nil {
			return nil, err
		}
		for _, k := range resp.ListParked.Keys {
			out, after = append(out, ParkedKey{Partition: p, Key: k.Key, Left: time.Duration(k.LeftMillis) * time.Millisecond}), k.Key
		}
		if !resp.ListParked.More {
			return out, nil
		}
	}
}
