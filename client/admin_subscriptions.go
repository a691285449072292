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

// SubscriptionState is the cursor of a subscription on one partition.
type SubscriptionState struct {
	Subscription string
	Partition    protocol.Partition
	Cursor       protocol.Offset
	Activation   protocol.Activation
	Active       string // the active consumer; empty if there is none
	Consumers    []string
	// Oldest is the age of the first unacknowledged record. It is 0 if there is none or the broker is too old to report
	// it.
	Oldest time.Duration
	Queue  *QueueState // nil for an exclusive subscription
	// DeadLetterTopic has a shared subscription's dead letters. It is empty if there is none yet or the broker does not
	// report it.
	DeadLetterTopic string
	// Policy is a shared subscription's policy. It is nil if none was set or the broker is too old to report it.
	Policy *JobPolicy
	// PolicyAuthor is the policy's author; see [PolicyInfo]. It is set only for clients that may observe the cluster.
	PolicyAuthor string
	// Owner is the identity that owns the subscription. It is empty if there is none or the client may not know of it.
	Owner string
	// Filter is the key filter of an exclusive subscription. It is empty if there is none or the client may not read
	// all keys.
	Filter SubscriptionFilter `json:",omitempty"`
}

// QueueState counts the messages of a shared subscription on one or more partitions.
type QueueState struct {
	Waiting      uint64 // not yet delivered
	Held         uint64 // leased to workers
	Delayed      uint64 // waiting to be retried
	Letters      uint64 // finished, but a dead letter or receipt has yet to be sent
	Final        uint64 // finished, and above the cursor
	ParkedKeys   int
	MostAttempts int // highest attempt count of any message that is not final

	// The following fields divide the messages of Waiting, Held and Delayed in another way. A partition adds nothing to
	// Ready and Scheduled while its leader is starting, or if that broker is too old to count them.

	Ready     uint64 // due, including those that wait for their key
	Scheduled uint64 // waiting for their delivery time or for the time of a retry
	Running   uint64 // leased to workers, which may only have prefetched them
}

// Open returns the number of unfinished messages.
func (s *QueueState) Open() uint64 { return s.Waiting + s.Held + s.Delayed + s.Letters }

func (s *QueueState) add(o *QueueState) {
	s.Ready += o.Ready
	s.Scheduled += o.Scheduled
	s.Running += o.Running
	s.Waiting += o.Waiting
	s.Held += o.Held
	s.Delayed += o.Delayed
	s.Letters += o.Letters
	s.Final += o.Final
	s.ParkedKeys += o.ParkedKeys
	s.MostAttempts = max(s.MostAttempts, o.MostAttempts)
}

// Subscriptions lists a topic's cursors, sorted by subscription and partition. It fails if a leader does not respond
// within two seconds, because the list would be incomplete.
func (a *Admin) Subscriptions(ctx context.Context, topic string) ([]SubscriptionState, error) {
	return a.PartitionSubscriptions(ctx, topic, nil)
}

// PartitionSubscriptions is like [Admin.Subscriptions] but covers only the given partitions, or all if none are given.
// Other partitions do not need a leader.
func (a *Admin) PartitionSubscriptions(ctx context.Context, topic string, partitions []protocol.Partition) ([]SubscriptionState, error) {
	out, err := a.knownSubscriptions(ctx, topic, partitions...)
	if err != nil {
		return nil, err
	}
	return out, nil
}

// knownSubscriptions is like Subscriptions, but returns the cursors of the responding leaders together with an error.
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
	var out []SubscriptionState
	err = a.retryLeaders(ctx, func() (err error) {
		out, err = a.leaderSubscriptions(ctx, info)
		return err
	})
	if err != nil {
		return out, fmt.Errorf("trunkline: subscriptions of %q: %w", topic, a.c.closedOr(err))
	}
	return slices.DeleteFunc(out, func(s SubscriptionState) bool { return len(only) > 0 && !slices.Contains(only, s.Partition) }), nil
}

// leaderSubscriptions asks every leader of a topic. With an error, it returns the answers that it has.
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
	// A broker that does not lead at that moment reports no cursors. So a partition is known to have none only if it has
	// had the same leader before and after the request.
	var before map[protocol.Partition]protocol.Epoch
	for {
		out, err := a.subscriptions(ctx, leaders, &wire.SubscriptionsRequest{Topic: info.ID})
		if err = cmp.Or(err, missing); err != nil {
			return out, err
		}
		after, others := a.ledEpochs(ctx, leaders, info)
		if len(others) > 0 {
			leaders, before = append(leaders, others...), nil
			continue
		}
		reported := map[protocol.Partition]bool{}
		for _, s := range out {
			reported[s.Partition] = true
		}
		complete := true
		for _, p := range info.Partitions {
			epoch, led := after[p.Partition]
			known := reported[p.Partition] || before != nil && before[p.Partition] == epoch
			if !led || !known && before != nil {
				return out, protocol.Errorf(protocol.CodeUnavailable, "the leader of partition %d does not respond", p.Partition)
			}
			complete = complete && known
		}
		if complete {
			return out, nil
		}
		before = after
	}
}

// ledEpochs returns the epochs of the partitions that some brokers lead, and the other leaders that those brokers name.
// A sleeping partition changes its leader without a new epoch, so the client may not have heard of it.
func (a *Admin) ledEpochs(
	ctx context.Context, leaders []protocol.BrokerID, info *wire.TopicInfo,
) (led map[protocol.Partition]protocol.Epoch, others []protocol.BrokerID) {
	led, named := map[protocol.Partition]protocol.Epoch{}, map[protocol.Partition]protocol.BrokerID{}
	for _, ans := range a.broadcast(ctx, leaders, &wire.Request{PartitionState: &wire.PartitionStateRequest{Topic: info.ID}}) {
		if ans.err != nil || ans.resp.PartitionState == nil {
			continue
		}
		for _, s := range ans.resp.PartitionState.Partitions {
			if s.Leading {
				led[s.Partition] = max(led[s.Partition], s.Epoch)
			} else if s.Leader != 0 && !slices.Contains(leaders, s.Leader) {
				named[s.Partition] = s.Leader
			}
		}
	}
	for _, p := range info.Partitions {
		_, isLed := led[p.Partition]
		if b := named[p.Partition]; !isLed && b != 0 && !slices.Contains(others, b) {
			others = append(others, b)
		}
	}
	return led, others
}

// ReplicaSubscriptions lists the cursors stored in one broker's replicas of a topic, sorted by subscription and
// partition. They may be older than those from [Admin.Subscriptions], but are also available for partitions without a
// leader.
func (a *Admin) ReplicaSubscriptions(ctx context.Context, topic string, on protocol.BrokerID) ([]SubscriptionState, error) {
	info, err := a.c.topicIn(ctx, a.view, topic)
	if err != nil {
		return nil, fmt.Errorf("trunkline: subscriptions of %q: %w", topic, a.c.closedOr(err))
	}
	defer a.c.cluster.Release(topic)
	out, err := a.subscriptions(ctx, []protocol.BrokerID{on}, &wire.SubscriptionsRequest{Topic: info.ID, Followed: true})
	if err = a.c.unknownBrokerOr(ctx, on, err); err != nil {
		return nil, fmt.Errorf("trunkline: subscriptions of %q: %w", topic, a.c.closedOr(err))
	}
	return out, nil
}

// subscriptions asks brokers for their cursors. It fails unless all of them answer, but also returns the answers that
// it has.
func (a *Admin) subscriptions(ctx context.Context, on []protocol.BrokerID, r *wire.SubscriptionsRequest) ([]SubscriptionState, error) {
	var out []SubscriptionState
	var failed error
	for _, ans := range a.broadcast(ctx, on, &wire.Request{Subscriptions: r}) {
		if ans.err == nil && ans.resp.Subscriptions == nil {
			ans.err = errEmptyResponse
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
				PolicyAuthor: cmp.Or(s.Policy, &wire.Policy{}).Author, Owner: s.Owner, Filter: SubscriptionFilter(s.Filter),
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
		Ready: q.Ready, Scheduled: q.Scheduled, Running: q.Held,
	}
}

func jobPolicy(p *wire.Policy) *JobPolicy {
	if p == nil {
		return nil
	}
	ms := func(n uint32) time.Duration { return time.Duration(n) * time.Millisecond }
	return &JobPolicy{
		Lease: ms(p.LeaseMillis), Ordered: p.Ordered, MaxAttempts: int(p.MaxAttempts),
		MinDelay: ms(p.MinDelayMillis), MaxDelay: ms(p.MaxDelayMillis), DeadLetterTopic: p.DeadLetterTo, KeyPattern: p.KeyPattern,
	}
}

// SubscriptionLag describes how far a subscription is behind.
type SubscriptionLag struct {
	Subscription string
	Records      uint64 // unacknowledged records on all partitions
	Active       int    // number of partitions that have an active consumer
	Partitions   []PartitionLag
	Oldest       time.Duration // age of the oldest unacknowledged record; 0 if none or not reported
	Consumers    []string      // connected consumers or workers, sorted by name
	Queue        *QueueState   // totals of all partitions; nil for an exclusive subscription
	// DeadLetterTopic has a shared subscription's dead letters. It is empty if there is none yet or the brokers do not
	// report it.
	DeadLetterTopic string
	Group           bool // it is a Kafka consumer group, from [Admin.GroupLag]
	// Owner is that of [SubscriptionState]. It is empty for a consumer group.
	Owner string `json:",omitempty"`
	// Filter is that of [SubscriptionState].
	Filter SubscriptionFilter `json:",omitempty"`
}

func (s *SubscriptionLag) add(l PartitionLag) {
	s.Partitions = append(s.Partitions, l)
	s.Records += l.Records()
	s.Oldest = max(s.Oldest, l.Oldest)
	if l.Active != "" {
		s.Active++
	}
}

func sortConsumers(all []SubscriptionLag) {
	for i := range all {
		slices.Sort(all[i].Consumers)
		all[i].Consumers = slices.Compact(all[i].Consumers)
	}
}

// PartitionLag describes how far a subscription is behind on one partition.
type PartitionLag struct {
	Partition protocol.Partition
	Cursor    protocol.Offset // all earlier records are acknowledged or removed
	End       protocol.Offset // end of the log
	Active    string          // the active consumer; empty if there is none
	Oldest    time.Duration   // age of the record at Cursor; 0 if none or not reported
	Queue     *QueueState     // nil for an exclusive subscription
	Skipped   uint64          `json:",omitempty"` // offsets between Cursor and End that recoveries have skipped
}

func (l *PartitionLag) setEnd(end protocol.Offset, gaps protocol.Gaps) {
	l.End = max(l.Cursor, end)
	l.Skipped = uint64(l.End-l.Cursor) - gaps.Count(l.Cursor, l.End)
}

// Records returns the number of unacknowledged records. It counts offsets, so it is an upper bound on a compacted topic
// and for consumers with key filters.
func (l PartitionLag) Records() uint64 {
	if l.Queue != nil {
		return l.Queue.Open()
	}
	return uint64(l.End-l.Cursor) - l.Skipped
}

// Lag reports how far each subscription of a topic is behind, sorted by name. If some leaders do not respond within two
// seconds, it returns the results for the other partitions together with an error.
func (a *Admin) Lag(ctx context.Context, topic string) ([]SubscriptionLag, error) {
	cursors, missing := a.knownSubscriptions(ctx, topic) // before the ends, which only grow
	if missing != nil && len(cursors) == 0 {
		return nil, missing
	}
	d, err := a.DescribeTopic(ctx, topic)
	if err != nil {
		return nil, err
	}
	var out []SubscriptionLag
	for _, s := range cursors { // sorted by subscription
		if int64(s.Partition) >= int64(len(d.Partitions)) {
			continue
		}
		if len(out) == 0 || out[len(out)-1].Subscription != s.Subscription {
			out = append(out, SubscriptionLag{Subscription: s.Subscription})
		}
		p := &d.Partitions[s.Partition]
		l := PartitionLag{Partition: s.Partition, Cursor: max(s.Cursor, p.Start), Active: s.Active, Oldest: s.Oldest, Queue: s.Queue}
		l.setEnd(p.Next, p.Gaps)
		sum := &out[len(out)-1]
		sum.add(l)
		sum.Owner, sum.Filter = cmp.Or(sum.Owner, s.Owner), cmp.Or(sum.Filter, s.Filter)
		if s.Queue != nil {
			if sum.Queue == nil {
				sum.Queue = new(QueueState)
			}
			sum.Queue.add(s.Queue)
			sum.DeadLetterTopic = cmp.Or(sum.DeadLetterTopic, s.DeadLetterTopic)
		}
		sum.Consumers = append(sum.Consumers, s.Consumers...)
	}
	sortConsumers(out)
	return out, missing
}

// PolicyInfo is the policy of a shared subscription. Zero fields take their default values.
type PolicyInfo struct {
	JobPolicy
	// Author is the identity whose permissions and quota apply to dead letters. It is empty if none is recorded.
	Author string
}

// SubscriptionPolicy returns the policy of a shared subscription. It returns [ErrNotFound] if there is no such
// subscription.
func (a *Admin) SubscriptionPolicy(ctx context.Context, topic, subscription string) (PolicyInfo, error) {
	info, err := a.policy(ctx, topic, subscription, nil)
	if err != nil { // A broker hides a topic from a client that has lost its last right there.
		err = a.c.explainNotFound(ctx, err, protocol.RoleConsume, topic, subscription)
		return PolicyInfo{}, fmt.Errorf("trunkline: policy of subscription %q of %q: %w", subscription, topic, err)
	}
	return info, nil
}

// SetSubscriptionPolicy replaces the entire policy of a shared subscription, even while it has workers. It waits up to
// 2 seconds for the partitions to apply it, and those that are unavailable do so later. A worker that later starts with
// [WithPolicy] changes only the fields that it sets.
func (a *Admin) SetSubscriptionPolicy(ctx context.Context, topic, subscription string, policy JobPolicy) (PolicyInfo, error) {
	var info PolicyInfo
	err := policy.Validate()
	if err == nil {
		info, err = a.policy(ctx, topic, subscription, policy.wire())
	}
	if err != nil {
		return PolicyInfo{}, fmt.Errorf("trunkline: change subscription %q of %q: %w", subscription, topic, a.c.closedOr(err))
	}
	return info, nil
}

func (a *Admin) policy(ctx context.Context, topic, subscription string, set *wire.Policy) (PolicyInfo, error) {
	if !protocol.ValidName(subscription) {
		return PolicyInfo{}, invalidName("subscription", subscription)
	}
	t, err := a.c.cluster.Topic(ctx, topic)
	if err != nil {
		return PolicyInfo{}, err
	}
	defer a.c.cluster.Release(topic)
	resp, _, err := a.c.cluster.Do(ctx, &wire.Request{SubscriptionPolicy: &wire.SubscriptionPolicy{Topic: t.ID, Subscription: subscription, Set: set}})
	if err != nil {
		return PolicyInfo{}, err
	}
	if resp.SubscriptionPolicy == nil {
		return PolicyInfo{}, errEmptyResponse
	}
	p := &resp.SubscriptionPolicy.Policy
	return PolicyInfo{JobPolicy: *jobPolicy(p), Author: p.Author}, nil
}

// ParkedKey is a key whose messages are suspended in a shared subscription; see [Worker.Park] and [Client.Wake].
type ParkedKey struct {
	Partition protocol.Partition
	Key       string
	Left      time.Duration // time until the key wakes by itself; 0 if only Wake can wake it
}

// ParkedKeys lists the parked keys of a shared subscription, sorted by partition and key.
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
		out, err = a.parkedOn(ctx, topic, s.Partition, subscription, out)
		if err != nil {
			return nil, fmt.Errorf("trunkline: parked keys of %q: %w", subscription, a.c.closedOr(err))
		}
	}
	if !known {
		return nil, fmt.Errorf("trunkline: parked keys of %q: %w", subscription,
			protocol.Errorf(protocol.CodeNotFound, "the topic has no such shared subscription"))
	}
	return out, nil
}

// parkedOn appends the parked keys of one partition.
func (a *Admin) parkedOn(ctx context.Context, topic string, p protocol.Partition, subscription string, out []ParkedKey) ([]ParkedKey, error) {
	info, err := a.c.cluster.Topic(ctx, topic)
	if err != nil {
		return nil, err
	}
	defer a.c.cluster.Release(topic)
	for after := ""; ; {
		var resp *wire.Response
		req := &wire.Request{ListParked: &wire.ListParked{Topic: info.ID, Partition: p, Subscription: subscription, After: after}}
		err := a.retryLeaders(ctx, func() (err error) {
			resp, err = a.askLeader(ctx, a.c.cluster.LeaderID(protocol.TopicPartition{Topic: info.ID, Partition: p}), req)
			return err
		})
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
