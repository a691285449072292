package backend

import (
	"context"
	"slices"
	"time"

	"github.com/trunkline/trunkline/broker/internal/cluster/meta"
	"github.com/trunkline/trunkline/broker/internal/cluster/subscriptions"
	"github.com/trunkline/trunkline/broker/internal/peer/routing"
	"github.com/trunkline/trunkline/internal/engine/consume"
	"github.com/trunkline/trunkline/internal/engine/queue"
	"github.com/trunkline/trunkline/internal/engine/queueindex"
	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

const (
	// expiryGrace is how long a broker must have led a partition before it deletes an unused subscription. Any
	// consumers have reconnected by then.
	expiryGrace = time.Minute
	// expiryTimeout bounds one such deletion.
	expiryTimeout = 5 * time.Second
)

// topic returns a topic, or the zero value if it is unknown.
func (b *Backend) topic(id protocol.TopicID) wire.TopicInfo {
	t, _ := b.cfg.Meta.Topic(id)
	return t
}

func (b *Backend) partitionCount(id protocol.TopicID) int { return len(b.topic(id).Partitions) }

func (b *Backend) newConsumers() *consume.Manager {
	cfg := b.cfg.Consume
	cfg.Partitions, cfg.Log, cfg.Registerer = b.partitionCount, b.cfg.Log, b.cfg.Registerer
	cfg.Partition = func(tp protocol.TopicPartition) (consume.Partition, bool) { return b.cfg.Partitions.Partition(tp) }
	cfg.OnCursorCreated = func(ctx context.Context, topic protocol.TopicID, name string) {
		b.registry.Register(ctx, topic, name, false, nil)
	}
	return consume.New(cfg)
}

func (b *Backend) newRegistry() *subscriptions.Registry {
	return subscriptions.New(subscriptions.Config{
		Store: b.cfg.Subscriptions, Log: b.cfg.Log,
		Led: func(tp protocol.TopicPartition) (subscriptions.Partition, bool) {
			p, ok := b.cfg.Partitions.Partition(tp)
			if ok {
				_, _, ok = p.Leading()
			}
			return p, ok
		},
		Share: func(ctx context.Context, tp protocol.TopicPartition, name string, policy *wire.Policy) error {
			return b.queues.Share(ctx, tp, name, policy)
		},
	})
}

func (b *Backend) newQueues() *queue.Manager {
	cfg := b.cfg.Queue
	cfg.Partitions, cfg.Registry, cfg.Publisher = b.partitionCount, b.registry, b.cfg.Peers
	cfg.DefaultDeadLetters = defaultDeadLetters{b}
	cfg.QueueRetention = func(id protocol.TopicID) bool { return b.topic(id).Config.QueueRetention }
	cfg.RetentionMillis = func(id protocol.TopicID) uint64 { return b.topic(id).Config.RetentionMillis }
	cfg.KeysMovedUntil = func(id protocol.TopicID) int64 { return b.keysMovedUntil(b.topic(id).Growth) }
	cfg.TopicName = func(id protocol.TopicID) string { return b.topic(id).Name }
	cfg.Partition = func(tp protocol.TopicPartition) (queue.Partition, bool) { return b.cfg.Partitions.Partition(tp) }
	cfg.ResolveOffset = func(p queue.Partition, from wire.From) (protocol.Offset, error) {
		return consume.ResolveOffset(p.(Partition), from) // p comes from cfg.Partition
	}
	cfg.Files = func(p queue.Partition) queueindex.Files {
		if r, ok := p.(routing.Replica); ok {
			return r.QueueFiles()
		}
		return nil
	}
	cfg.Consumers = func(tp protocol.TopicPartition, subscription string) []string {
		_, names := b.consumers.Consumers(tp, subscription)
		return names
	}
	cfg.Budgets = b.cfg.Budgets
	cfg.Account = func(identity, topic string) string { return b.tables.Table().ChargedAccount(identity, topic) }
	cfg.TargetsResends = func() bool { return b.cfg.requireLevel(meta.LevelRelease05, "resends to one queue") == nil }
	cfg.KeepsHistory = cfg.TargetsResends // Both came with the same level.
	cfg.MostUrgent = func(identity string) (uint8, bool) { return b.tables.Table().MostUrgent(identity) }
	cfg.Authorize, cfg.TopicsWithPrefix, cfg.IdentitiesWithPrefix = b.authorizeWrite, b.topicsWithPrefix, b.identitiesWithPrefix
	cfg.Steady = b.cfg.Steady
	cfg.Now, cfg.Log, cfg.Registerer, cfg.MaxBatchBytes = b.cfg.Now, b.cfg.Log, b.cfg.Registerer, b.cfg.MaxBatchBytes
	return queue.New(cfg)
}

// Queues returns the shared subscriptions, for the maintenance of partitions.
func (b *Backend) Queues() *queue.Manager { return b.queues }

// followLeaders notifies the managers of subscriptions and leases of the partitions that this broker begins to lead.
func (b *Backend) followLeaders(ctx context.Context) {
	changes := b.cfg.Leaders.Follow()
	for {
		select {
		case <-changes.Ready():
		case <-ctx.Done():
			return
		}
		for _, l := range changes.Take() {
			if l.Leader == b.cfg.Self {
				tp := protocol.TopicPartition{Topic: l.Topic, Partition: l.Partition}
				b.consumers.BecameLeader(tp)
				b.queues.BecameLeader(tp)
				b.responders.BecameLeader(tp, l.Epoch)
				b.registry.Check(tp.Topic)
				if t := b.cfg.groupsTopic(); t != nil && t.ID == tp.Topic {
					b.groups.BecameLeader(tp.Partition)
				}
				if t := b.cfg.transactionsTopic(); t != nil && t.ID == tp.Topic {
					b.transactions.BecameLeader(tp.Partition)
				}
				if t := b.cfg.InternalTopic(protocol.SessionsTopic); t != nil && t.ID == tp.Topic {
					b.sessions.Coordinator.BecameLeader(tp.Partition)
				}
				if p, ok := b.cfg.Partitions.Partition(tp); ok {
					b.keys.BecameLeader(tp, p)
					b.resolver.Adopt(p)
				}
			}
		}
	}
}

// followTopics reassigns partitions to consumers after each change to the metadata, because a topic may have grown.
func (b *Backend) followTopics(ctx context.Context) {
	for {
		changed := b.cfg.Meta.Changed()
		b.consumers.Reassign()
		b.sessions.Hub.Refresh()
		b.sessions.Manager.Refresh()
		b.pruneReplicaStates()
		b.responders.Prune(func(id protocol.TopicID) bool { return !b.cfg.Meta.Deleted(id) })
		select {
		case <-changed:
		case <-ctx.Done():
		}
		if !wait.For(ctx, MetadataDelay) {
			return
		}
	}
}

// Consumers returns the active consumer of a subscription on a partition that this broker leads, or "", and all that
// are connected. The workers of a shared subscription are connected, and none of them is active.
func (b *Backend) Consumers(tp protocol.TopicPartition, subscription string) (active string, connected []string) {
	active, connected = b.consumers.Consumers(tp, subscription)
	if len(connected) > 0 {
		return active, connected
	}
	return "", b.queues.Workers(tp.Topic, subscription)
}

// ListedConsumers is Consumers for lists, which also show the workers that hold jobs between their requests over HTTP.
func (b *Backend) ListedConsumers(tp protocol.TopicPartition, subscription string) (active string, all []string) {
	active, all = b.Consumers(tp, subscription)
	detached := b.queues.DetachedWorkers(tp.Topic, subscription)
	slices.Sort(detached)
	return active, slices.Concat(all, slices.DeleteFunc(slices.Compact(detached), func(name string) bool { return slices.Contains(all, name) }))
}

// QueueStatus reports whether a shared subscription makes progress on a partition that this broker leads.
func (b *Backend) QueueStatus(tp protocol.TopicPartition, subscription string) (queue.Status, bool) {
	status, ok := b.queues.Status(tp, subscription)
	if ok {
		return status, true
	}
	if s, sleeps := b.cfg.Sleeping(tp); sleeps {
		status.DeadLetterTo = b.queues.DeadLetterTopic(tp.Topic, subscription, s.Cursors()[subscription])
	}
	return status, false
}

// reserve keeps a subscription's consumers off a partition until release is called. It fails if the subscription has
// consumers or workers.
func (b *Backend) reserve(tp protocol.TopicPartition, subscription string) (release func(), err error) {
	if names := b.queues.Workers(tp.Topic, subscription); len(names) > 0 {
		return nil, protocol.Errorf(protocol.CodeInUse, "subscription %s has %d workers, stop them first: %s and perhaps others", subscription,
			len(names), names[0])
	}
	admit, err := b.consumers.Reserve(tp, subscription)
	if err != nil {
		return nil, err
	}
	return func() {
		admit()
		b.queues.Reload(tp, subscription)
	}, nil
}

// UseSubscription records that a subscription is in use on a partition that this broker leads. It does not block.
func (b *Backend) UseSubscription(tp protocol.TopicPartition, subscription string) {
	p, err := b.cfg.Find(tp)
	if err != nil {
		return
	}
	if c, ok := p.Cursor(subscription); ok { // if it is deleted concurrently, this recreates it at the same offset
		// The next use repeats a proposal that fails.
		p.Propose(state.CursorOpen(subscription, c.Offset), func(state.Result, error) {})
	}
}

// ForgetSubscription deletes a subscription from a partition that this broker leads, unless it is in use or has been
// used since the given time. A topic with queue retention keeps its subscriptions, because their messages would go with
// them.
func (b *Backend) ForgetSubscription(ctx context.Context, tp protocol.TopicPartition, subscription string, since time.Time) {
	if b.topic(tp.Topic).Config.QueueRetention {
		return
	}
	b.cfg.Remind(tp) // The caller repeats this until the partition has been awake for long enough.
	p, ok := b.cfg.Partitions.Partition(tp)
	if !ok || p.LedFor() < expiryGrace {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, expiryTimeout)
	defer cancel()
	unlock, err := b.registry.Lock(ctx, tp.Topic, subscription)
	if err != nil {
		return
	}
	defer unlock()
	release, err := b.reserve(tp, subscription)
	if err != nil {
		return
	}
	defer release()
	if stats, _ := p.QueueStats(subscription); stats.Letters > 0 { // its receipts and dead letters would be lost
		return
	}
	var r state.Result
	if err = b.registry.Remove(ctx, tp.Topic, subscription); err == nil { // any cursor that stays restores the record
		r, err = p.Do(ctx, state.CursorForget(subscription, since.UnixMilli()))
	}
	switch {
	case err != nil:
		b.cfg.Log.Debug("deleting an unused subscription failed", "partition", tp, "subscription", subscription, "err", err)
	case r.A == 1:
		b.cfg.Log.Info("unused subscription deleted", "partition", tp, "subscription", subscription, "since", since)
	}
}
