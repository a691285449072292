package console

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"slices"
	"time"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/protocol"
)

// subscriptionView is one subscription with a page of its partitions, those that have waited longest first.
type subscriptionView struct {
	subscriptionRow
	TotalPartitions int         `json:"total_partitions"`
	Incomplete      bool        `json:"incomplete"`
	Policy          *policyForm `json:"policy"` // null unless it is shared
}

// policyForm is the policy of a shared subscription. A zero field takes its default.
type policyForm struct {
	Lease           millis `json:"lease_ms"`
	Ordered         bool   `json:"ordered"`
	MaxAttempts     uint32 `json:"max_attempts"`
	MinDelay        millis `json:"min_delay_ms"`
	MaxDelay        millis `json:"max_delay_ms"`
	DeadLetterTopic string `json:"dead_letter_topic"`
	KeyPattern      string `json:"key_pattern"`
}

// showSubscription takes the name from the query, because that of a Kafka group may be any text.
func showSubscription(ctx context.Context, s *pooledClient, r *http.Request) (any, error) {
	topic, name := r.PathValue("topic"), r.FormValue("name")
	group, groupErr := boolParam(r, "group")
	from, fromErr := intParam(r, "from", 0)
	all, err := s.topicSubscriptions(ctx, topic)
	if err = cmp.Or(groupErr, fromErr, err); err != nil {
		return nil, err
	}
	i := slices.IndexFunc(all.Subscriptions, func(row subscriptionRow) bool { return row.Subscription == name && row.Group == group })
	switch {
	case i < 0 && len(all.Incomplete) > 0:
		return nil, protocol.Errorf(protocol.CodeUnavailable, "the subscription cannot be read, because a partition has no leader")
	case i < 0:
		return nil, protocol.Errorf(protocol.CodeNotFound, "topic %s has no subscription %.64q", topic, name)
	}
	v := subscriptionView{subscriptionRow: all.Subscriptions[i], TotalPartitions: len(all.Subscriptions[i].Partitions), Incomplete: len(all.Incomplete) > 0}
	// Ages are compared in tens of seconds, so that the rows of a healthy subscription stay in place.
	v.Partitions = page(slices.SortedStableFunc(slices.Values(v.Partitions), func(a, b lagRow) int { return cmp.Compare(b.OldestMS/10_000, a.OldestMS/10_000) }), from)
	if v.Consumers = page(v.Consumers, 0); v.Shared {
		ctx, cancel := context.WithTimeout(ctx, lagTimeout)
		defer cancel()
		if p, err := s.client.Admin().SubscriptionPolicy(ctx, topic, name); err == nil {
			v.Policy = &policyForm{millis(p.Lease), p.Ordered, uint32(p.MaxAttempts), millis(p.MinDelay), millis(p.MaxDelay), p.DeadLetterTopic, p.KeyPattern}
		}
	}
	return v, nil
}

// putQueue creates a shared subscription at the oldest record, or replaces its policy.
func putQueue(ctx context.Context, s *pooledClient, r *http.Request) (any, error) {
	var f policyForm
	if err := decodeBody(r, &f); err != nil {
		return nil, err
	}
	topic, name := r.PathValue("topic"), r.PathValue("subscription")
	states, err := s.client.Admin().Subscriptions(ctx, topic)
	if err != nil {
		return nil, err
	}
	if slices.ContainsFunc(states, func(s client.SubscriptionState) bool { return s.Subscription == name && s.Queue == nil }) {
		return nil, protocol.Errorf(protocol.CodeInUse, "subscription %s is exclusive, and sharing it would lock out its consumers: use another name", name)
	}
	return f.apply(ctx, s.client, topic, name, client.Earliest())
}

// apply gives the policy to a shared subscription, which begins at start if it is new.
func (f *policyForm) apply(ctx context.Context, c *client.Client, topic, name string, start client.Start) (any, error) {
	policy := client.JobPolicy{
		Lease: time.Duration(f.Lease), Ordered: f.Ordered, MaxAttempts: int(f.MaxAttempts), MinDelay: time.Duration(f.MinDelay), MaxDelay: time.Duration(f.MaxDelay),
		DeadLetterTopic: f.DeadLetterTopic, KeyPattern: f.KeyPattern,
	}
	w, err := c.Worker(ctx, topic, name, client.WithPolicy(policy), client.WithPrefetch(0), client.StartAt(start))
	if err != nil && ctx.Err() == nil && !errors.As(err, new(*protocol.Error)) { // the library has refused the policy
		return nil, badRequest{err}
	} else if err != nil {
		return nil, err
	}
	return struct{}{}, w.Close(ctx)
}

type subscriptionForm struct {
	Name   string      `json:"name"`
	From   string      `json:"from"`   // start or end
	Policy *policyForm `json:"policy"` // null for an exclusive subscription
}

// createSubscription refuses an existing one, because joining it would take partitions from its consumers.
func createSubscription(ctx context.Context, s *pooledClient, r *http.Request) (any, error) {
	var f subscriptionForm
	if err := decodeBody(r, &f); err != nil {
		return nil, err
	}
	// Unlike Earliest, these two make the call wait for every partition.
	start, known := map[string]client.Start{"start": client.AtOffsets(nil), "end": client.Latest()}[cmp.Or(f.From, "start")]
	if !known {
		return nil, badRequestf("from: %.40q is neither start nor end", f.From)
	}
	topic := r.PathValue("topic")
	states, err := s.client.Admin().Subscriptions(ctx, topic)
	switch {
	case err != nil:
		return nil, err
	case slices.ContainsFunc(states, func(s client.SubscriptionState) bool { return s.Subscription == f.Name }):
		return nil, protocol.Errorf(protocol.CodeInUse, "topic %s already has a subscription %s", topic, f.Name)
	case f.Policy != nil && f.From == "end":
		return f.Policy.apply(ctx, s.client, topic, f.Name, start)
	case f.Policy != nil:
		return f.Policy.apply(ctx, s.client, topic, f.Name, client.Earliest())
	}
	sub, err := s.client.Subscribe(ctx, topic, f.Name, client.StartAt(start))
	if err != nil {
		return nil, err
	}
	return struct{}{}, sub.Close(ctx)
}

func deleteSubscription(ctx context.Context, s *pooledClient, r *http.Request) (any, error) {
	_, err := s.client.Admin().DeleteSubscription(ctx, r.PathValue("topic"), r.PathValue("subscription"))
	return struct{}{}, err
}
