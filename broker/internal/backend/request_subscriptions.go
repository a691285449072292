package backend

import (
	"cmp"
	"context"
	"math"
	"slices"
	"time"

	"github.com/trunkline/trunkline/broker/internal/monitor/backlog"
	"github.com/trunkline/trunkline/internal/engine/topicrules"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

const (
	// policyTimeout bounds the wait for partitions to apply a new policy.
	policyTimeout = 2 * time.Second
	// policyPause is the first pause of that wait.
	policyPause = 5 * time.Millisecond
)

// listSubscriptions returns the cursors of the partitions that this broker leads and, on request, of those that it
// follows. It skips replicas that are starting, because their cursors are stale.
func (p *Principal) listSubscriptions(r *wire.SubscriptionsRequest) (*wire.Subscriptions, error) {
	out := &wire.Subscriptions{Broker: p.b.cfg.Self, Followed: r.Followed}
	err := p.b.eachPartition(r.Topic, func(tp protocol.TopicPartition) {
		part, leads := p.b.viewReplica(tp)
		if part == nil || !r.Followed && !leads {
			return
		}
		start, next := part.Bounds()
		dates := backlog.AppendTimes{Log: part}
		for name, cur := range part.Cursors() {
			s := wire.SubscriptionState{
				Partition: tp.Partition, Subscription: name, Cursor: cur.Offset, Activation: cur.Activation,
				Owner: p.b.ownerShownTo(p.who.Load(), r.Topic, name), Filter: p.b.filterShownTo(p.who.Load(), r.Topic, name),
			}
			s.Active, s.Consumers = p.b.ListedConsumers(tp, name)
			status, _ := p.b.QueueStatus(tp, name)
			s.OldestMillis = p.b.millisSince(status.WaitingSince(part.Gaps().Skip(max(cur.Offset, start)), next, dates.Of))
			if t, shared := part.QueueStats(name); shared {
				s.Queue = &wire.QueueState{
					Waiting: t.Waiting, Held: t.Held, Delayed: t.Delayed, Letters: t.Letters, Final: t.Final,
					ParkedKeys: uint32(t.ParkedKeys), MostAttempts: t.MostAttempts,
				}
				s.Queue.Ready, s.Queue.Scheduled = status.Split(t.Waiting + t.Delayed)
				s.DeadLetterTo = status.DeadLetterTo
				if policy := new(wire.Policy); cur.Policy != "" && policy.Decode([]byte(cur.Policy)) == nil {
					if !p.who.Load().Rights.Observes() {
						policy.Author = "" // the topic may be visible to other tenants
					}
					s.Policy = policy
				}
			}
			out.Subscriptions = append(out.Subscriptions, s)
		}
	})
	slices.SortFunc(out.Subscriptions, func(a, b wire.SubscriptionState) int {
		return cmp.Or(cmp.Compare(a.Subscription, b.Subscription), cmp.Compare(a.Partition, b.Partition))
	})
	return out, err
}

// millisSince returns the age of a Unix time in milliseconds. It is at least 1, except that the zero time gives 0.
func (b *Backend) millisSince(ms int64) uint64 {
	if ms == 0 {
		return 0
	}
	return uint64(max(1, b.cfg.Now().UnixMilli()-ms))
}

// subscriptionPolicy reads or replaces the policy of a shared subscription.
func (p *Principal) subscriptionPolicy(ctx context.Context, r *wire.SubscriptionPolicy) (*wire.SubscriptionPolicyOK, error) {
	if r.SetsFilter {
		return p.b.setFilter(ctx, r)
	}
	if err := p.b.checkShared(r.Topic, r.Subscription, r.Set); err != nil && r.Set != nil {
		return nil, err
	}
	var shared bool
	policy := r.Set
	if policy == nil {
		policy, shared = p.b.registry.Policy(ctx, r.Topic, r.Subscription)
	} else {
		err := p.b.queues.CheckPolicy(r.Topic, r.Subscription, policy)
		if err != nil {
			return nil, err
		}
		to := p.b.cfg.Meta.Metadata().Topic(policy.DeadLetterTo)
		if err := topicrules.RequireDeadLetterTopic(policy, to); err != nil {
			return nil, err
		}
		p.setAuthor(policy, r.Topic, r.Subscription, true)
		if _, exists := p.b.registry.CachedPolicy(r.Topic, r.Subscription); exists {
			replace := func(wire.Policy) wire.Policy { return *policy }
			if err := p.b.admitOrder(ctx, r.Topic, r.Subscription, wire.From{Kind: wire.FromEarliest}, replace); err != nil {
				return nil, err
			}
		}
		if shared, err = p.b.registry.SetPolicy(ctx, r.Topic, r.Subscription, policy); err != nil {
			return nil, err
		} else if shared {
			p.awaitPolicy(ctx, r.Topic, r.Subscription, *policy)
		}
	}
	if !shared {
		return nil, protocol.Errorf(protocol.CodeNotFound, "the topic has no shared subscription %.64q", r.Subscription)
	}
	return &wire.SubscriptionPolicyOK{Policy: *cmp.Or(policy, &wire.Policy{})}, nil
}

// awaitPolicy waits until the partitions have applied a stored policy, so that the client's next verdict follows it.
// The wait is bounded, because the policy may have been replaced again, and an unavailable partition gets it later
// anyway.
func (p *Principal) awaitPolicy(ctx context.Context, topic protocol.TopicID, name string, policy wire.Policy) {
	ctx, cancel := context.WithTimeout(ctx, policyTimeout)
	defer cancel()
	outdated := func(s wire.SubscriptionState) bool {
		applied := *cmp.Or(s.Policy, &wire.Policy{})
		applied.Author = policy.Author // it is hidden from most clients
		return s.Queue != nil && applied != policy
	}
	for pause := policyPause; wait.For(ctx, pause); pause = min(2*pause, cursorRetry) {
		if states, err := p.subscriptionStates(ctx, topic, name); err == nil && !slices.ContainsFunc(states, outdated) {
			return
		}
	}
}

// subscriptionStates asks the leaders of a topic for the cursors of one subscription, or of all if name is "".
func (p *Principal) subscriptionStates(ctx context.Context, topic protocol.TopicID, name string) (states []wire.SubscriptionState, _ error) {
	known, req := map[protocol.Partition]bool{}, &wire.Request{Subscriptions: &wire.SubscriptionsRequest{Topic: topic}}
	local := func(ctx context.Context) (*wire.Response, error) { return p.Do(ctx, req) }
	for partition := range protocol.Partition(p.b.partitionCount(topic)) {
		if known[partition] { // a broker answers for all partitions that it leads
			continue
		}
		tp := protocol.TopicPartition{Topic: topic, Partition: partition}
		if err := p.b.awaitKnownLeader(ctx, tp); err != nil {
			return nil, err
		}
		resp, err := p.b.cfg.Peers.Request(ctx, tp, req, local)
		if err != nil {
			return nil, err
		}
		before := len(states)
		for _, s := range resp.Subscriptions.Subscriptions {
			if (name == "" || s.Subscription == name) && !known[s.Partition] {
				states = append(states, s)
			}
		}
		for _, s := range states[before:] {
			known[s.Partition] = true
		}
	}
	return states, nil
}

// awaitKnownLeader waits until the broker to which this one sends a partition's requests says that it leads. Any other
// would list no cursors. The former leader of a sleeping partition wakes it when it is asked this.
func (b *Backend) awaitKnownLeader(ctx context.Context, tp protocol.TopicPartition) error {
	r := &wire.MeasureLag{Topic: tp.Topic, Positions: []wire.LagPosition{{Partition: tp.Partition, Offset: math.MaxInt64}}}
	for pause := policyPause; ; pause = min(2*pause, cursorRetry) {
		resp, err := b.askLeader(ctx, tp, &wire.Request{MeasureLag: r})
		if err != nil || resp.MeasureLag.Lags[0].Leading {
			return err
		}
		if !wait.For(ctx, pause) {
			return protocol.Errorf(protocol.CodeTimeout, "partition %s has no leader", tp)
		}
	}
}

// checkShared refuses a shared subscription on a compacted topic, or one whose dead letters would go to a compacted
// topic or come back. The policy may be nil.
func (b *Backend) checkShared(id protocol.TopicID, subscription string, policy *wire.Policy) error {
	t := b.topic(id)
	if err := topicrules.CheckShared(t.Name, t.Config); err != nil || policy == nil {
		return err
	}
	if policy.DeadLetterTo == protocol.DropDeadLetters {
		return b.requireDefaultDeadLetters()
	}
	stored, _ := b.registry.CachedPolicy(id, subscription)
	isNew := policy.DeadLetterTo != stored.DeadLetterTo && policy.DeadLetterTo != t.Name // CheckPolicy refuses the latter
	if isNew && b.passesDeadLettersTo(policy.DeadLetterTo, id, map[protocol.TopicID]bool{}) {
		return protocol.Errorf(protocol.CodeInvalidRequest, "dead letters of subscription %s cannot go to %s, because the failed jobs "+
			"of that topic come back to %s: choose another topic", subscription, policy.DeadLetterTo, t.Name)
	}
	if owner := b.deadLetterSource(policy.DeadLetterTo); isNew && owner != "" && owner != t.Name {
		return protocol.Errorf(protocol.CodeInvalidRequest, "dead letters of subscription %s cannot go to %s, because that belongs to "+
			"another topic, has its readers and is deleted with it: choose another topic", subscription, policy.DeadLetterTo)
	}
	return b.cfg.CheckDestination(policy.DeadLetterTo)
}

// passesDeadLettersTo reports whether a job of a topic can reach another topic by failing in one queue after another.
// Brokers send no job round such a circle twice, so its dead letter would not go where the policy says.
func (b *Backend) passesDeadLettersTo(from string, to protocol.TopicID, seen map[protocol.TopicID]bool) bool {
	t := b.cfg.Meta.Metadata().Topic(from)
	if t == nil || seen[t.ID] {
		return false
	}
	seen[t.ID] = true
	for name := range b.registry.Shared(t.ID) {
		if policy, _ := b.registry.CachedPolicy(t.ID, name); b.passesDeadLettersTo(policy.DeadLetterTo, to, seen) {
			return true
		}
	}
	return t.ID == to
}

// listParked returns one page of the parked keys of a shared subscription.
func (b *Backend) listParked(r *wire.ListParked) (*wire.ParkedKeys, error) {
	part, err := b.cfg.Find(protocol.TopicPartition{Topic: r.Topic, Partition: r.Partition})
	if err != nil {
		return nil, err
	}
	return b.queues.ListParked(part, r)
}
