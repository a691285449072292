package fakebroker

import (
	"cmp"
	"context"
	"maps"

	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/internal/engine/topicrules"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// checkShared checks that a topic can have a shared subscription with a policy, which may be nil.
func (c *Cluster) checkShared(id protocol.TopicID, policy *wire.Policy) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	t := c.topic(id)
	if err := topicrules.CheckShared(t.name, t.config); err != nil || policy == nil {
		return err
	}
	return topicrules.CheckDestination(c.named(policy.DeadLetterTo))
}

func (s *session) setAuthor(policy *wire.Policy, topic protocol.TopicID, subscription string, takeOver bool) {
	c := s.n.c
	c.mu.Lock()
	defer c.mu.Unlock()
	c.access.table.SetAuthor(s.caller(), policy, c.topic(topic).name, subscription, takeOver)
}

// subscriptionPolicy reads or replaces the policy of a shared subscription. All partitions are in this process, so
// their cursors take the place of the record that a broker keeps in the metadata.
func (s *session) subscriptionPolicy(
	ctx context.Context, m *managers, r *wire.SubscriptionPolicy,
) (*wire.SubscriptionPolicyOK, error) {
	c := s.n.c
	if r.SetsFilter {
		return c.replaceFilter(r)
	}
	c.mu.Lock()
	deadLetters := c.named(cmp.Or(r.Set, &wire.Policy{}).DeadLetterTo)
	policy, leaders := r.Set, map[protocol.TopicPartition]*managers{}
	for _, p := range c.topic(r.Topic).parts {
		if cursor, _ := p.st.Cursor(r.Subscription); cursor.Shared && p.leader != 0 {
			policy, leaders[p.tp] = cmp.Or(policy, policyOf(cursor)), c.managers[p.leader]
		}
	}
	c.mu.Unlock()
	var err error
	if r.Set != nil {
		err = cmp.Or(c.checkShared(r.Topic, r.Set), m.queues.CheckPolicy(r.Topic, r.Subscription, r.Set),
			topicrules.RequireDeadLetterTopic(r.Set, deadLetters))
	}
	switch {
	case err != nil:
		return nil, err
	case len(leaders) == 0:
		return nil, protocol.Errorf(protocol.CodeNotFound, "the topic has no shared subscription %.64q", r.Subscription)
	case r.Set != nil:
		s.setAuthor(r.Set, r.Topic, r.Subscription, true)
		for tp, leader := range leaders {
			err = cmp.Or(err, leader.queues.Share(ctx, tp, r.Subscription, r.Set))
		}
	}
	return &wire.SubscriptionPolicyOK{Policy: *cmp.Or(policy, &wire.Policy{})}, err
}

// policyOf returns the policy of a cursor, or nil.
func policyOf(c state.Cursor) *wire.Policy {
	if policy := new(wire.Policy); c.Policy != "" && policy.Decode([]byte(c.Policy)) == nil {
		return policy
	}
	return nil
}

// extendSubscriptions starts the topic's subscriptions at the first record of each partition from first on.
func (t *topic) extendSubscriptions(first int) {
	cursors := map[string]state.Cursor{}
	for _, p := range t.parts[:first] {
		maps.Copy(cursors, p.st.Cursors())
	}
	for _, p := range t.parts[first:] {
		for name, c := range cursors {
			p.restoreCursor(name, state.Cursor{Shared: c.Shared, Policy: c.Policy})
		}
	}
}

// checkGrowable applies [topicrules.CheckGrowthWith]. The caller holds Cluster.mu.
func (t *topic) checkGrowable(partitions int) (err *protocol.Error) {
	if partitions <= len(t.parts) {
		return nil
	}
	for name, cursor := range t.parts[0].st.Cursors() {
		if policy := policyOf(cursor); policy != nil {
			err = cmp.Or(err, topicrules.CheckGrowthWith(t.name, name, policy))
		}
	}
	return err
}
