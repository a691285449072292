package native

import (
	"cmp"
	"context"

	"github.com/trunkline/trunkline/broker/internal/access"
	"github.com/trunkline/trunkline/broker/internal/backend"
	"github.com/trunkline/trunkline/broker/internal/registry"
	"github.com/trunkline/trunkline/internal/feed"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

func (s *Server) newRegistry() *registry.Registry {
	return registry.New(registry.Config{
		Store: s.cfg.Subscriptions, Log: s.cfg.Log,
		Led: func(tp protocol.TopicPartition) (registry.Partition, bool) {
			p, ok := s.cfg.Partitions.Partition(tp)
			if ok {
				_, _, ok = p.Leading()
			}
			return p, ok
		},
		Share: func(ctx context.Context, tp protocol.TopicPartition, name string, policy *wire.Policy) error {
			return s.queues.Share(ctx, tp, name, policy)
		},
	})
}

// openConsumer is feed.Manager.Open that starts a subscription at the first record of a partition that was added later.
func (s *Server) openConsumer(ctx context.Context, p backend.Partition, o *wire.ConsumeOpen) (*feed.Consumer, wire.ConsumeOpenOK, error) {
	if _, known := p.Cursor(o.Subscription); !known && o.Subscription != "" {
		if added, _ := s.registry.Inherited(ctx, protocol.TopicPartition{Topic: o.Topic, Partition: o.Partition}, o.Subscription); added {
			o.From = wire.From{Kind: wire.FromEarliest}
		}
	}
	return s.feed.Open(ctx, p, o)
}

// subscriptionPolicy reads or replaces the policy of a shared subscription.
func (c *conn) subscriptionPolicy(ctx context.Context, r *wire.SubscriptionPolicy) (*wire.SubscriptionPolicyOK, error) {
	if err := c.srv.registry.Require(); err != nil {
		return nil, err
	}
	var shared bool
	policy := r.Set
	if policy == nil {
		policy, shared = c.srv.registry.Policy(ctx, r.Topic, r.Subscription)
	} else {
		err := c.srv.queues.CheckPolicy(r.Topic, r.Subscription, policy)
		if err != nil {
			return nil, err
		}
		if to := policy.DeadLetterTo; to != "" && findTopic(c.srv.cfg.Meta.Metadata().Topics, to) == nil {
			return nil, protocol.Errorf(protocol.CodeTopicNotFound, "there is no topic %q for the dead letters", to)
		}
		c.sign(policy, r.Topic, r.Subscription, true)
		if shared, err = c.srv.registry.SetPolicy(ctx, r.Topic, r.Subscription, policy); err != nil {
			return nil, err
		}
	}
	if !shared {
		return nil, protocol.Errorf(protocol.CodeNotFound, "the topic has no shared subscription %.64q", r.Subscription)
	}
	return &wire.SubscriptionPolicyOK{Policy: *cmp.Or(policy, &wire.Policy{})}, nil
}

// sign makes the client the author of a policy, on whose behalf its dead letters are written. Without a dead-letter topic, a policy
// gets an author only if takeOver is set: that author writes the forwards of deleted identities. An administrator may name another
// author, as the restore of a backup does.
func (c *conn) sign(p *wire.Policy, topic protocol.TopicID, subscription string, takeOver bool) {
	if c.who.Load().Rights.All() && c.srv.book.Table().Strict && access.ValidAuthor(p.Author) {
		return
	}
	switch p.Author = ""; {
	case p.DeadLetterTo == "" && takeOver:
		p.Author = c.principal()
	case p.DeadLetterTo != "":
		t, _ := c.srv.cfg.Meta.Topic(topic) // the callers refuse an unknown one
		p.Author = c.principal(hasRole(protocol.RolePublish, p.DeadLetterTo, ""), hasRole(protocol.RoleConsume, t.Name, subscription))
	}
}
