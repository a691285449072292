package client

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// Subscriptions lists the cursors of a topic, by subscription and partition. It fails if a leader does
// not answer within two seconds, since the list would not be whole.
func (a *Admin) Subscriptions(ctx context.Context, topic string) ([]SubscriptionState, error) {
	return a.PartitionSubscriptions(ctx, topic, nil)
}

// PartitionSubscriptions is Subscriptions for some partitions, or for all if none is named. The others need no leader.
func (a *Admin) PartitionSubscriptions(ctx context.Context, topic string, partitions []protocol.Partition) ([]SubscriptionState, error) {
	out, err := a.knownSubscriptions(ctx, topic, partitions...)
	if err != nil {
		return nil, err
	}
	return out, nil
}

// knownSubscriptions is Subscriptions that returns with an error what the leaders that answer have told.
func (a *Admin) knownSubscriptions(ctx context.Context, topic string, only ...protocol.Partition) ([]SubscriptionState, error) {
	info, err := a.c.cluster.Topic(ctx, topic)
	if err != nil {
		return nil, fmt.Errorf("trunkline: subscriptions of %q: %w", topic, a.c.closedOr(err))
	}
	defer a.c.cluster.Release(topic)
	if len(only) > 0 {
		some := *info
		some.Partitions = slices.DeleteFunc(slices.Clone(info.Partitions), func(p wire.PartitionInfo) bool { return !slices.Contains(only, p.Partition) })
		info = &some
	}
	for until := time.Now().Add(brokerTimeout); ; {
		moved := a.c.leaderChanges.next()
		out, err := a.leaderSubscriptions(ctx, info)
		if err == nil {
			return slices.DeleteFunc(out, func(s SubscriptionState) bool { return len(only) > 0 && !slices.Contains(only, s.Partition) }), nil
		}
		if left := time.Until(until); left > 0 && ctx.Err() == nil && isTransient(err) {
			select { // a leader that has just gone, or come, is no reason to fail
			case <-moved:
			case <-time.After(min(left, leaderRetryDelay)):
			case <-ctx.Done():
			}
			continue
		}
		return out, fmt.Errorf("trunkline: subscriptions of %q: %w", topic, a.c.closedOr(err))
	}
}

// leaderSubscriptions asks every leader of a topic. With an error it returns what was told.
func (a *Admin) leaderSubscriptions(ctx context.Context, info *wire.TopicInfo) ([]SubscriptionState, error) {
	var leaders []protocol.BrokerID
	var missing error
	for _, p := range a.topic(info).Partitions {
		switch {
		case p.Leader == 0 && missing == nil:
			missing = protocol.Errorf(protocol.CodeUnavailable, "partition %d has no leader", p.Partition)
		case p.Leader != 0 && !slices.Contains(leaders, p.Leader):
			leaders = append(leaders, p.Leader)
		}
	}
	out, err := a.subscriptions(ctx, leaders, &wire.SubscriptionsRequest{Topic: info.ID})
	if err = cmp.Or(err, missing); err != nil {
		return out, err
	}
	if p, ok := a.findLeaderless(ctx, leaders, info); ok {
		return out, protocol.Errorf(protocol.CodeUnavailable, "no leader of partition %d answers", p)
	}
	return out, nil
}

// findLeaderless returns a partition that none of the brokers leads: who led last and lost its followers is still known as the leader, and tells no cursors.
func (a *Admin) findLeaderless(ctx context.Context, leaders []protocol.BrokerID, info *wire.TopicInfo) (protocol.Partition, bool) {
	led := map[protocol.Partition]bool{}
	for _, ans := range a.broadcast(ctx, leaders, &wire.Request{PartitionState: &wire.PartitionStateRequest{Topic: info.ID}}) {
		if ans.err != nil || ans.resp.PartitionState == nil {
			continue
		}
		for _, s := range ans.resp.PartitionState.Partitions {
			if s.Leading {
				led[s.Partition] = true
			}
		}
	}
	for _, p := range info.Partitions {
		if !led[p.Partition] {
			return p.Partition, true
		}
	}
	return 0, false
}

// ReplicaSubscriptions lists the cursors of a topic that the replicas on one broker hold, by subscription and partition. They may be older than
// those that [Admin.Subscriptions] tells, but are there for partitions without a leader, too. It fails with
// [protocol.CodeUnsupported] if the broker runs a release that tells only of what it leads.
func (a *Admin) ReplicaSubscriptions(ctx context.Context, topic string, on protocol.BrokerID) ([]SubscriptionState, error) {
	info, err := a.c.topicIn(ctx, a.view, topic)
	if err != nil {
		return nil, fmt.Errorf("trunkline: subscriptions of %q: %w", topic, a.c.closedOr(err))
	}
	defer a.c.cluster.Release(topic)
	out, err := a.subscriptions(ctx, []protocol.BrokerID{on}, &wire.SubscriptionsRequest{Topic: info.ID, Followed: true})
	if err != nil {
		return nil, fmt.Errorf("trunkline: subscriptions of %q: %w", topic, a.c.closedOr(err))
	}
	return out, nil
}

// subscriptions asks brokers for their cursors. All of them must answer what was asked; with an error it returns what the others told.
func (a *Admin) subscriptions(ctx context.Context, on []protocol.BrokerID, r *wire.SubscriptionsRequest) ([]SubscriptionState, error) {
	var out []SubscriptionState
	var failed error
	for b, ans := range a.broadcast(ctx, on, &wire.Request{Subscriptions: r}) {
		switch {
		case ans.err != nil:
		case ans.resp.Subscriptions == nil:
			ans.err = errEmptyResponse
		case ans.resp.Subscriptions.Followed != r.Followed:
			ans.err = protocol.Errorf(protocol.CodeUnsupported, "broker %d reports only the partitions that it leads", b)
		}
		if ans.err != nil {
			failed = ans.err
			continue
		}
		for _, s := range ans.resp.Subscriptions.Subscriptions {
			out = append(out, SubscriptionState{
				Subscription: s.Subscription, Partition: s.Partition, Cursor: s.Cursor,
				Activation: s.Activation, Active: s.Active, Consumers: s.Consumers, Oldest: time.Duration(s.OldestMillis) * time.Millisecond,
				Queue: queueState(s.Queue), DeadLetterTopic: s.DeadLetterTo, Policy: jobPolicy(s.Policy),
				PolicyAuthor: cmp.Or(s.Policy, &wire.Policy{}).Author,
			})
		}
	}
	slices.SortFunc(out, func(x, y SubscriptionState) int {
		return cmp.Or(cmp.Compare(x.Subscription, y.Subscription), cmp.Compare(x.Partition, y.Partition))
	})
	return out, failed
}

func queueState(q *wire.QueueState) *QueueState {
	if q == nil {
		return nil
	}
	return &QueueState{
		Waiting: q.Waiting, Held: q.Held, Delayed: q.Delayed, Letters: q.Letters, Final: q.Final,
		ParkedKeys: int(q.ParkedKeys), MostAttempts: int(q.MostAttempts),
	}
}

func jobPolicy(p *wire.Policy) *JobPolicy {
	if p == nil {
		return nil
	}
	ms := func(n uint32) time.Duration { return time.Duration(n) * time.Millisecond }
	return &JobPolicy{
		Lease: ms(p.LeaseMillis), Ordered: p.Ordered, MaxAttempts: int(p.MaxAttempts),
		MinDelay: ms(p.MinDelayMillis), MaxDelay: ms(p.MaxDelayMillis), DeadLetterTopic: p.DeadLetterTo,
	}
}
