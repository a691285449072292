package archive

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/trunkline/trunkline/client"
)

// Policy is the client.JobPolicy of a shared subscription as an export stores it. Durations are in nanoseconds.
type Policy struct {
	Lease           time.Duration `json:"lease_ns,omitempty"`
	Ordered         bool          `json:"ordered,omitempty"`
	MaxAttempts     int           `json:"max_attempts,omitempty"`
	MinDelay        time.Duration `json:"min_delay_ns,omitempty"`
	MaxDelay        time.Duration `json:"max_delay_ns,omitempty"`
	DeadLetterTopic string        `json:"dead_letter_topic,omitempty"`
}

// cursorOf returns what an export keeps of a subscription on one partition.
func cursorOf(s client.SubscriptionState) Cursor {
	c := Cursor{Subscription: s.Subscription, Partition: s.Partition, Offset: s.Cursor}
	switch {
	case s.Policy != nil:
		c.Shared = new(Policy(*s.Policy))
	case s.Queue != nil: // an older broker reports only this part of the policy
		c.Shared = &Policy{DeadLetterTopic: s.DeadLetterTopic}
	}
	return c
}

// policies returns the policies of the export's shared subscriptions by name. A partition with a policy takes precedence over one without.
func (m *Manifest) policies() map[string]Policy {
	all := make(map[string]Policy)
	for _, c := range m.Subscriptions {
		if c.Shared != nil && all[c.Subscription] == (Policy{}) {
			all[c.Subscription] = *c.Shared
		}
	}
	return all
}

// restorePolicies makes the export's shared subscriptions shared again, after their cursors were placed. It leaves alone those that were
// shared on all partitions before the import, because their policy may be newer. A subscription that fails does not stop the others.
func restorePolicies(ctx context.Context, c *client.Client, m *Manifest, topic string, before []client.SubscriptionState) error {
	var failed []error
	policies := m.policies()
	for _, name := range slices.Sorted(maps.Keys(policies)) {
		if hasCursor(before, name, true) && !hasCursor(before, name, false) {
			continue
		}
		// Existing cursors stay where they are. Latest makes the call wait until every partition has the policy.
		w, err := c.Worker(ctx, topic, name, client.WithPolicy(client.JobPolicy(policies[name])), client.StartAt(client.Latest()))
		if err == nil {
			err = w.Close(ctx)
		}
		if err != nil {
			failed = append(failed, fmt.Errorf("subscription %q: %w", name, err))
		}
	}
	if err := errors.Join(failed...); err != nil {
		return fmt.Errorf("the records and cursors are imported, but some policies are not; fix the cause and repeat the import: %w", err)
	}
	return nil
}

// hasCursor reports whether a subscription has a shared, or else an exclusive, cursor on some partition.
func hasCursor(all []client.SubscriptionState, name string, shared bool) bool {
	return slices.ContainsFunc(all, func(s client.SubscriptionState) bool { return s.Subscription == name && (s.Queue != nil) == shared })
}
