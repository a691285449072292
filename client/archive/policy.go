package archive

import (
	"context"
	"fmt"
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

func (c Cursor) hasPolicy() bool { return c.Shared != nil && *c.Shared != Policy{} }

// cursorOf returns what an export keeps of a subscription on one partition.
func cursorOf(s client.SubscriptionState) Cursor {
	c := Cursor{Subscription: s.Subscription, Partition: s.Partition, Offset: s.Cursor, Filter: s.Filter}
	switch p := s.Policy; {
	case p != nil:
		c.Shared = &Policy{
			Lease: p.Lease, Ordered: p.Ordered, MaxAttempts: p.MaxAttempts, MinDelay: p.MinDelay, MaxDelay: p.MaxDelay,
			DeadLetterTopic: p.DeadLetterTopic, KeyPattern: p.KeyPattern, Author: s.PolicyAuthor,
		}
	case s.Queue != nil:
		c.Shared = &Policy{}
	}
	return c
}

// policies returns the policies of the export's shared subscriptions by name. A partition with a policy takes
// precedence over one without.
func (m *Manifest) policies() map[string]Policy {
	all := make(map[string]Policy)
	for _, c := range m.Subscriptions {
		if c.Shared != nil && all[c.Subscription] == (Policy{}) {
			all[c.Subscription] = *c.Shared
		}
	}
	return all
}

// authorProblem returns why the dead letters of a restored policy need attention, or "" if they do not.
func authorProblem(ctx context.Context, a *client.Admin, topic, subscription string, exported Policy) string {
	if !protocol.NamesDeadLetterTopic(exported.DeadLetterTopic) {
		return ""
	}
	now, err := a.SubscriptionPolicy(ctx, topic, subscription)
	switch {
	case err != nil && exported.Author == "":
		return "" // no author can have been lost
	case err != nil:
		return fmt.Sprintf("Its author was %q, and whether it still is could not be checked: %v", exported.Author, err)
	case now.Author == "" && exported.Author != "":
		return fmt.Sprintf("Its author %q was not kept, so no rights are checked for them", exported.Author)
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
