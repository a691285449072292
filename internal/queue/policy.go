package queue

import (
	"context"

	"golang.org/x/sync/errgroup"

	"github.com/trunkline/trunkline/internal/state"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// Registry holds the policy and the start position of each subscription. Package registry documents the methods.
type Registry interface {
	Inherited(ctx context.Context, tp protocol.TopicPartition, name string) (added bool, policy *wire.Policy)
	SetPolicy(ctx context.Context, topic protocol.TopicID, name string, policy *wire.Policy) (shared bool, err error)
	ReplaceAuthor(ctx context.Context, topic protocol.TopicID, name string, policy *wire.Policy, refused func(author string) bool)
	Register(ctx context.Context, topic protocol.TopicID, name string, shared bool, policy *wire.Policy)
	Check(protocol.TopicID)
}

// CheckPolicy refuses a policy that a subscription cannot have. It accepts nil.
func (m *Manager) CheckPolicy(topic protocol.TopicID, name string, p *wire.Policy) error {
	if p != nil && p.DeadLetterTo != "" && (p.DeadLetterTo == m.cfg.TopicName(topic) || !protocol.ValidName(p.DeadLetterTo)) {
		return protocol.Errorf(protocol.CodeInvalidRequest, "dead letters of subscription %s cannot go to %.64q: that must be "+
			"another topic, or they would loop", name, p.DeadLetterTo)
	}
	return nil
}

// openAll opens a worker's subscription on all partitions that are led here. A new policy goes into the record first, because partitions
// follow the record. A subscription that is not shared yet is recorded last, because a partition may refuse it.
func (m *Manager) openAll(ctx context.Context, o *wire.WorkOpen) error {
	var unrecorded *wire.Policy
	if m.cfg.Registry != nil && o.Policy != nil && !o.Again {
		shared, err := m.cfg.Registry.SetPolicy(ctx, o.Topic, o.Subscription, o.Policy)
		if err != nil {
			return err
		}
		if !shared {
			unrecorded = o.Policy
		}
	}
	if m.cfg.Registry != nil && m.cfg.Authorize != nil && o.Again && o.Policy != nil && o.Policy.DeadLetterTo != "" {
		m.cfg.Registry.ReplaceAuthor(ctx, o.Topic, o.Subscription, o.Policy, func(author string) bool {
			_, err := m.cfg.Authorize(PublishRequest{state.DeadLetter, author, m.cfg.TopicName(o.Topic), o.Subscription, o.Policy.DeadLetterTo})
			return err != nil
		})
	}
	var group errgroup.Group
	group.SetLimit(openings)
	for p := range protocol.Partition(m.cfg.Partitions(o.Topic)) {
		group.Go(func() error { return m.open(ctx, protocol.TopicPartition{Topic: o.Topic, Partition: p}, o) })
	}
	err := group.Wait()
	if err == nil && m.cfg.Registry != nil {
		m.cfg.Registry.Register(ctx, o.Topic, o.Subscription, true, unrecorded)
	}
	return err
}

// inherit returns o with the start position and the policy that the subscription's record has for a partition without a policy.
func (m *Manager) inherit(ctx context.Context, tp protocol.TopicPartition, c state.Cursor, o *wire.WorkOpen) *wire.WorkOpen {
	if m.cfg.Registry == nil || c.Policy != "" {
		return o
	}
	out := *o
	added, policy := m.cfg.Registry.Inherited(ctx, tp, o.Subscription)
	if added {
		out.From = wire.From{Kind: wire.FromEarliest}
	}
	if policy != nil && (o.Policy == nil || o.Again) {
		out.Policy = policy
	}
	return &out
}

// Share serves a subscription on a partition that is led here, with a policy unless that is nil. A new cursor starts at the first record.
func (m *Manager) Share(ctx context.Context, tp protocol.TopicPartition, name string, policy *wire.Policy) error {
	return m.open(ctx, tp, &wire.WorkOpen{Topic: tp.Topic, Subscription: name, From: wire.From{Kind: wire.FromEarliest}, Policy: policy})
}
