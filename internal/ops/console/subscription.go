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

// defaultDeadLetters selects the default dead-letter topic. An empty name cannot, because a worker that has no topic of
// its own sends that, and would remove the operator's.
const defaultDeadLetters = ":default"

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
			v.Policy = newPolicyForm(&p.JobPolicy)
		}
	}
	return v, nil
}

func newPolicyForm(p *client.JobPolicy) *policyForm {
	return &policyForm{millis(p.Lease), p.Ordered, uint32(p.MaxAttempts), millis(p.MinDelay), millis(p.MaxDelay), p.DeadLetterTopic, p.KeyPattern}
}

func (f *policyForm) policy() client.JobPolicy {
	p := client.JobPolicy{
		Lease: time.Duration(f.Lease), Ordered: f.Ordered, MaxAttempts: int(f.MaxAttempts), MinDelay: time.Duration(f.MinDelay), MaxDelay: time.Duration(f.MaxDelay),
		DeadLetterTopic: f.DeadLetterTopic, KeyPattern: f.KeyPattern,
	}
	if p.DeadLetterTopic == defaultDeadLetters {
		p.DeadLetterTopic = ""
	}
	return p
}

// putQueue creates a shared subscription, or changes the fields of a policy that the body has. HTTP workers call it when
// they start, so it must neither undo what an operator has set, nor run finished jobs again under a mistyped name.
func putQueue(ctx context.Context, s *pooledClient, r *http.Request) (any, error) {
	body, err := readBody(r)
	if err != nil {
		return nil, err
	}
	var f policyForm
	if err := decodeJSON(body, &f); err != nil {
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
	_, err = f.apply(ctx, s.client, topic, name)
	if errors.Is(err, client.ErrNotFound) && isUnused(ctx, s.client.Admin(), topic) { // It is a further queue.
		_, err = f.apply(ctx, s.client, topic, name, client.StartAt(client.Earliest()))
	}
	if err != nil {
		return nil, err
	}
	return struct{}{}, resetFields(ctx, s.client.Admin(), topic, name, body)
}

// isUnused reports whether the leaders of a topic confirm that it has never had a record.
func isUnused(ctx context.Context, a *client.Admin, topic string) bool {
	d, err := a.DescribeTopic(ctx, topic)
	return err == nil && !slices.ContainsFunc(d.Partitions, func(p client.PartitionDescription) bool {
		return p.Next > 0 || !slices.ContainsFunc(p.States, func(r client.ReplicaState) bool { return r.Leading })
	})
}

// resetFields applies the fields that a valid body sets to zero, which a worker's policy cannot express.
func resetFields(ctx context.Context, a *client.Admin, topic, name string, body []byte) error {
	stored, err := a.SubscriptionPolicy(ctx, topic, name)
	if err != nil {
		return err
	}
	f := newPolicyForm(&stored.JobPolicy)
	if err := decodeJSON(body, f); err != nil {
		return err
	}
	if f.DeadLetterTopic = cmp.Or(f.DeadLetterTopic, stored.DeadLetterTopic); f.policy() == stored.JobPolicy {
		return nil
	}
	_, err = a.SetSubscriptionPolicy(ctx, topic, name, f.policy())
	return err
}

// apply gives the fields that are not zero to a shared subscription, which it creates if a worker would.
func (f *policyForm) apply(ctx context.Context, c *client.Client, topic, name string, opts ...client.WorkerOption) (any, error) {
	w, err := c.Worker(ctx, topic, name, append(opts, client.WithPolicy(f.policy()), client.WithPrefetch(0))...)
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
		return f.Policy.apply(ctx, s.client, topic, f.Name, client.StartAt(start))
	case f.Policy != nil:
		return f.Policy.apply(ctx, s.client, topic, f.Name, client.StartAt(client.Earliest()))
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
