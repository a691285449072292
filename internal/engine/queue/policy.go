package queue

import (
	"cmp"
	"context"
	"time"

	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/internal/policydefaults"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// Registry stores the policy and the start position of each subscription. Package subscriptions documents the methods.
type Registry interface {
	Inherited(ctx context.Context, tp protocol.TopicPartition, name string) (added bool, policy *wire.Policy)
	Policy(ctx context.Context, topic protocol.TopicID, name string) (_ *wire.Policy, shared bool)
	ChangePolicy(ctx context.Context, topic protocol.TopicID, name string, change func(wire.Policy) wire.Policy) (_ wire.Policy, shared bool, _ error)
	ReplaceAuthor(ctx context.Context, topic protocol.TopicID, name string, policy *wire.Policy, refused func(author string) bool)
	Register(ctx context.Context, topic protocol.TopicID, name string, shared bool, policy *wire.Policy)
	Check(protocol.TopicID)
}

// CheckPolicy refuses a policy that a subscription cannot have. It accepts nil.
func (m *Manager) CheckPolicy(topic protocol.TopicID, name string, p *wire.Policy) error {
	hasDeadLetters := p != nil && protocol.NamesDeadLetterTopic(p.DeadLetterTo)
	if hasDeadLetters && (p.DeadLetterTo == m.cfg.TopicName(topic) || !protocol.ValidName(p.DeadLetterTo)) {
		return protocol.Errorf(protocol.CodeInvalidRequest, "dead letters of subscription %s cannot go to %.64q: that must be "+
			"another topic, or they would loop", name, p.DeadLetterTo)
	}
	if p == nil || p.KeyPattern == "" {
		return nil
	}
	return CheckPattern(p.KeyPattern)
}

// amendPolicy returns the policy of a subscription with the settings that a worker names, and stores that in the
// registry if the subscription has a record there.
func (m *Manager) amendPolicy(ctx context.Context, s *subscription, named *wire.Policy) (_ wire.Policy, recorded bool, _ error) {
	if m.cfg.Registry != nil {
		policy, recorded, err := m.cfg.Registry.ChangePolicy(ctx, s.key.topic, s.key.name, named.Over)
		if recorded || err != nil {
			return policy, recorded, err
		}
	}
	return named.Over(*cmp.Or(s.policy(), &wire.Policy{})), false, nil
}

// inherit returns o with the start position and the policy from the registry, if the partition has no policy yet.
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

// Defaults of a policy.
const (
	defaultLease    = policydefaults.Lease
	defaultMinDelay = policydefaults.MinDelay
	defaultMaxDelay = policydefaults.MaxDelay
	// MaxLease bounds a lease and what extends it.
	MaxLease = time.Hour
)

func withDefaults(p wire.Policy) wire.Policy {
	ms := func(v uint32, d time.Duration) uint32 {
		if v == 0 {
			return uint32(d.Milliseconds())
		}
		return v
	}
	p.LeaseMillis = min(ms(p.LeaseMillis, defaultLease), uint32(MaxLease.Milliseconds()))
	p.MinDelayMillis = ms(p.MinDelayMillis, defaultMinDelay)
	p.MaxDelayMillis = max(ms(p.MaxDelayMillis, defaultMaxDelay), p.MinDelayMillis)
	return p
}
