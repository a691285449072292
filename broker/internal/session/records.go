package session

import (
	"context"

	"github.com/trunkline/trunkline/broker/internal/backend"
	"github.com/trunkline/trunkline/broker/internal/feed"
	"github.com/trunkline/trunkline/broker/internal/registry"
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
