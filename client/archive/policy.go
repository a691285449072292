package archive

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/protocol"
)

// Policy is the client.JobPolicy of a shared subscription as an export stores it. Durations are in nanoseconds.
type Policy struct {
	Lease           time.Duration `json:"lease_ns,omitempty"`
	Ordered         bool          `json:"ordered,omitempty"`
	MaxAttempts     int           `json:"max_attempts,omitempty"`
	MinDelay        time.Duration `json:"min_delay_ns,omitempty"`
	MaxDelay        time.Duration `json:"max_delay_ns,omitempty"`
	DeadLetterTopic string        `json:"dead_letter_topic,omitempty"`
	KeyPattern      string        `json:"key_pattern,omitempty"`
	Author          string        `json:"author,omitempty"` // see client.PolicyInfo
}

func (p Policy) jobPolicy() client.JobPolicy {
	return client.JobPolicy{
		Lease: p.Lease, Ordered: p.Ordered, MaxAttempts: p.MaxAttempts, MinDelay: p.MinDelay, MaxDelay: p.MaxDelay, DeadLetterTopic: p.DeadLetterTopic,
		KeyPattern: p.KeyPattern,
	}
}

// cursorOf returns what an export keeps of a subscription on one partition.
func cursorOf(s client.SubscriptionState) Cursor {
	c := Cursor{Subscription: s.Subscription, Partition: s.Partition, Offset: s.Cursor}
	switch p := s.Policy; {
	case p != nil:
		c.Shared = &Policy{
			Lease: p.Lease, Ordered: p.Ordered, MaxAttempts: p.MaxAttempts, MinDelay: p.MinDelay, MaxDelay: p.MaxDelay,
			DeadLetterTopic: p.DeadLetterTopic, KeyPattern: p.KeyPattern, Author: s.PolicyAuthor,
		}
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
func restorePolicies(ctx context.Context, c *client.Client, m *Manifest, o ImportOptions, before []client.SubscriptionState) error {
	var failed []error
	policies := m.policies()
	for _, name := range slices.Sorted(maps.Keys(policies)) {
		if hasCursor(before, name, true) && !hasCursor(before, name, false) {
			continue
		}
		// Only a worker can make a subscription shared, and it brings the policy and its author in the same step. Existing cursors stay
		// where they are. Latest makes the call wait until every partition has the policy.
		p := policies[name]
		w, err := c.Worker(ctx, o.Topic, name, client.WithPolicy(p.jobPolicy()), client.WithPolicyAuthor(p.Author), client.StartAt(client.Latest()))
		if err == nil {
			err = w.Close(ctx)
		}
		if err != nil {
			failed = append(failed, fmt.Errorf("subscription %q: %w", name, err))
		} else if problem := authorProblem(ctx, c.Admin(), o.Topic, name, p); problem != "" {
			o.warn("subscription %q sends dead letters to %q. %s. Review it with `trunkline subscription policy %s %s`",
				name, p.DeadLetterTopic, problem, o.Topic, name)
		}
	}
	if err := errors.Join(failed...); err != nil {
		return fmt.Errorf("the records and cursors are imported, but some policies are not; fix the cause and repeat the import: %w", err)
	}
	return nil
}

// authorProblem says why the dead letters of a restored policy need attention, "" if they do not.
func authorProblem(ctx context.Context, a *client.Admin, topic, subscription string, exported Policy) string {
	if exported.DeadLetterTopic == "" {
		return ""
	}
	now, err := a.SubscriptionPolicy(ctx, topic, subscription)
	switch {
	case err != nil && exported.Author == "":
		return "" // older brokers have neither authors nor this request
	case err != nil:
		return fmt.Sprintf("Its author was %q, and whether it still is could not be checked: %v", exported.Author, err)
	case now.Author == "" && exported.Author != "":
		return fmt.Sprintf("Its author %q was not kept, so no rights are checked for them: that needs strict mode", exported.Author)
	case now.Author == "":
		return ""
	case exported.Author == "":
		return fmt.Sprintf("They are now written on behalf of the importer %q, because the export names no author", now.Author)
	case now.Author != exported.Author:
		return fmt.Sprintf("They are now written on behalf of the importer %q, because only an administrator can keep the author %q",
			now.Author, exported.Author)
	}
	for _, need := range []client.Rule{
		{Role: protocol.RolePublish, Topics: exported.DeadLetterTopic}, {Role: protocol.RoleConsume, Topics: topic, Subscription: subscription},
	} {
		if !slices.ContainsFunc(strings.Split(now.Author, ","), func(identity string) bool {
			answer, err := a.ExplainAccess(ctx, identity, need)
			return err != nil || answer.Allowed || !answer.On
		}) {
			return fmt.Sprintf("They will wait, because its author %q was kept and may not %s %q", now.Author, need.Role, need.Topics)
		}
	}
	return ""
}

// hasCursor reports whether a subscription has a shared, or else an exclusive, cursor on some partition.
func hasCursor(all []client.SubscriptionState, name string, shared bool) bool {
	return slices.ContainsFunc(all, func(s client.SubscriptionState) bool { return s.Subscription == name && (s.Queue != nil) == shared })
}
