package client

import (
	"context"
	"errors"
	"fmt"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// PolicyInfo is the policy of a shared subscription. Fields that are zero have the defaults.
type PolicyInfo struct {
	JobPolicy
	// Author is the identity whose rights and quota the dead letters need, "" if none is recorded.
	Author string
}

// SubscriptionPolicy returns the policy of a shared subscription. If there is no such subscription, the error is ErrNotFound.
func (a *Admin) SubscriptionPolicy(ctx context.Context, topic, subscription string) (PolicyInfo, error) {
	info, err := a.policy(ctx, topic, subscription, nil)
	if e := (*protocol.Error)(nil); errors.As(err, &e) && e.Code == protocol.CodeUnsupported {
		info, err = a.partitionPolicy(ctx, topic, subscription, err)
	}
	if err != nil {
		return PolicyInfo{}, fmt.Errorf("trunkline: policy of subscription %q of %q: %w", subscription, topic, a.c.closedOr(err))
	}
	return info, nil
}

// SetSubscriptionPolicy replaces the policy of a shared subscription as a whole, also while it has workers. All partitions apply it
// shortly afterwards. A worker that starts later with WithPolicy replaces it again. The cluster must be at level 8.
func (a *Admin) SetSubscriptionPolicy(ctx context.Context, topic, subscription string, policy JobPolicy) (PolicyInfo, error) {
	var info PolicyInfo
	err := policy.validate()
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

// partitionPolicy asks the partitions, which alone have the policy below level 8. It returns unsupported if none reports one, because
// older brokers never do.
func (a *Admin) partitionPolicy(ctx context.Context, topic, subscription string, unsupported error) (PolicyInfo, error) {
	states, err := a.Subscriptions(ctx, topic)
	if err != nil {
		return PolicyInfo{}, err
	}
	err = protocol.Errorf(protocol.CodeNotFound, "the topic has no such shared subscription")
	for _, s := range states {
		if s.Subscription != subscription || s.Queue == nil {
			continue
		}
		if s.Policy != nil {
			return PolicyInfo{JobPolicy: *s.Policy}, nil
		}
		err = unsupported
	}
	return PolicyInfo{}, err
}
