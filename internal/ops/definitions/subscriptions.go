package definitions

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/keyfilter"
	"github.com/trunkline/trunkline/protocol/wire"
)

func isShared(cursors []client.SubscriptionState) bool {
	return slices.ContainsFunc(cursors, func(s client.SubscriptionState) bool { return s.Queue != nil })
}

// filterOf returns the key filter of a subscription, which some leaders may not know yet.
func filterOf(cursors []client.SubscriptionState) (filter string) {
	for _, s := range cursors {
		filter = cmp.Or(filter, string(s.Filter))
	}
	return filter
}

// nextFilter returns the key filter that a subscription is to have.
func (s Subscription) nextFilter(old string) (string, error) {
	next, err := keyfilter.NormalizeText(valueOr(s.Filter, old))
	if err == nil && s.Shared && next+old != "" {
		err = errors.New("a shared subscription has a key_pattern instead of a filter")
	}
	return next, err
}

func policyOf(p client.JobPolicy) Policy {
	return Policy{
		Lease: unlessZero(durationOf(p.Lease)), Ordered: unlessZero(p.Ordered), MaxAttempts: unlessZero(p.MaxAttempts),
		MinDelay: unlessZero(durationOf(p.MinDelay)), MaxDelay: unlessZero(durationOf(p.MaxDelay)),
		DeadLetterTopic: unlessZero(p.DeadLetterTopic), KeyPattern: unlessZero(p.KeyPattern),
	}
}

func (p Policy) applyTo(old client.JobPolicy) client.JobPolicy {
	return client.JobPolicy{
		Lease: valueOr(p.Lease, durationOf(old.Lease)).duration(), Ordered: valueOr(p.Ordered, old.Ordered),
		MinDelay: valueOr(p.MinDelay, durationOf(old.MinDelay)).duration(), MaxDelay: valueOr(p.MaxDelay, durationOf(old.MaxDelay)).duration(),
		MaxAttempts: valueOr(p.MaxAttempts, old.MaxAttempts), DeadLetterTopic: valueOr(p.DeadLetterTopic, old.DeadLetterTopic),
		KeyPattern: valueOr(p.KeyPattern, old.KeyPattern),
	}
}

func (p *planner) planSubscription(ctx context.Context, c *Change, topic string, s Subscription) error {
	start, known := StartOf(cmp.Or(s.From, "earliest"))
	switch {
	case !p.isFirst(c.Kind, c.Name):
		return errTwice
	case !protocol.ValidName(s.Name):
		return errors.New("its name must consist of letters, digits, '.', '_' and '-'")
	case !known:
		return errors.New("from must be earliest or latest")
	case !s.Shared && s.Policy != (Policy{}):
		return errors.New("only a shared subscription has a policy: add shared: true")
	case s.Shared && p.planned[topic].Compacted:
		return errors.New("a compacted topic cannot have shared subscriptions")
	}
	cursors, old, err := p.currentSubscription(ctx, topic, s.Name)
	next, shared := s.applyTo(old), isShared(cursors)
	oldFilter := filterOf(cursors)
	filter, filterErr := s.nextFilter(oldFilter)
	switch {
	case err != nil || filterErr != nil:
		return cmp.Or(err, filterErr)
	case len(cursors) == 0:
		c.Action = Create
	case shared && !s.Shared:
		return errors.New("it exists and is shared: add shared: true, or run `trunkline subscription unshare`")
	case shared == s.Shared && next == old && filter == oldFilter:
		return nil
	case filter != oldFilter:
		if s.From = ""; filter != "" {
			c.DataLoss = "waiting records whose keys do not match are never delivered"
		}
	case !shared && slices.ContainsFunc(cursors, func(s client.SubscriptionState) bool { return s.Active != "" }):
		return errors.New("it cannot become shared while it has consumers")
	default:
		s.From, c.DataLoss = "", messageLoss(old, next)
		start, _ = StartOf("earliest") // A partition without a cursor was added later, and none of its records may be skipped.
	}
	c.compare(Subscription{Shared: shared, Policy: policyOf(old), Filter: unlessZero(oldFilter)},
		Subscription{Shared: s.Shared, From: s.From, Policy: policyOf(next), Filter: unlessZero(filter)})
	c.apply = func(ctx context.Context) error {
		_, err := p.cursors(ctx, topic) // It waits for the leaders.
		if err == nil && !shared && (len(cursors) == 0 || s.Shared) {
			_, err = CreateSubscription(ctx, p.client, topic, s.Name, start, s.Shared)
		}
		if err == nil && filter != oldFilter {
			err = p.admin.SetSubscriptionFilter(ctx, topic, s.Name, client.SubscriptionFilter(filter))
		}
		if err == nil && next != old {
			_, err = p.admin.SetSubscriptionPolicy(ctx, topic, s.Name, next)
		}
		return err
	}
	if may, err := p.admin.Permissions(ctx, topic, s.Name); err != nil || !may.Consume {
		return cmp.Or(err, fmt.Errorf("%s may not consume it", p.self.Identity))
	}
	return cmp.Or(next.Validate(), checkKeyPattern(next.KeyPattern), p.checkDeadLetters(ctx, topic, next.DeadLetterTopic))
}

func (p *planner) currentSubscription(ctx context.Context, topic, name string) ([]client.SubscriptionState, client.JobPolicy, error) {
	var info client.PolicyInfo
	if _, exists := p.topics[topic]; !exists {
		return nil, info.JobPolicy, nil
	}
	cursors, err := p.cursors(ctx, topic)
	if isShared(cursors[name]) {
		info, err = p.admin.SubscriptionPolicy(ctx, topic, name)
	}
	return cursors[name], info.JobPolicy, err
}

func checkKeyPattern(pattern string) error {
	switch {
	case pattern == "":
		return nil
	case len(pattern) > protocol.MaxPolicyPatternBytes:
		return fmt.Errorf("key_pattern has more than %d bytes", protocol.MaxPolicyPatternBytes)
	}
	return keyfilter.Validate(wire.KeyFilter{Kind: wire.FilterPattern, Text: []byte(pattern)})
}

func (p *planner) checkDeadLetters(ctx context.Context, from, to string) error {
	switch target, exists := p.planned[to]; {
	case !protocol.NamesDeadLetterTopic(to):
		return nil
	case !exists:
		return fmt.Errorf("its dead-letter topic %s neither exists nor is declared", to)
	case to == from || target.Compacted:
		return errors.New("its dead letters must go to another topic, which is not compacted")
	}
	may, err := p.admin.Permissions(ctx, to, "")
	if err == nil && !may.Publish {
		return fmt.Errorf("%s may not publish to its dead-letter topic", p.self.Identity)
	}
	return err
}

// messageLoss returns why a new policy may drop messages that the old one delivers or keeps.
func messageLoss(old, next client.JobPolicy) string {
	fewerAttempts := next.MaxAttempts != 0 && (old.MaxAttempts == 0 || next.MaxAttempts < old.MaxAttempts)
	switch {
	case next.KeyPattern != "" && next.KeyPattern != old.KeyPattern:
		return "waiting messages whose keys do not match are never delivered"
	case next.DeadLetterTopic == client.DropDeadLetters && (old.DeadLetterTopic != client.DropDeadLetters || fewerAttempts):
		return "failed messages are dropped, because there is no dead-letter topic"
	case next.DeadLetterTopic == "" && protocol.NamesDeadLetterTopic(old.DeadLetterTopic):
		return "messages that retention removes get no dead letter, because the policy names no topic for them"
	}
	return ""
}

// StartOf returns the start "earliest" or "latest" for [CreateSubscription]. Unlike client.Earliest, these two make
// Subscribe wait for every partition.
func StartOf(name string) (start client.Start, known bool) {
	start, known = map[string]client.Start{"earliest": client.AtOffsets(nil), "latest": client.Latest()}[name]
	return start, known
}

// CreateSubscription creates the cursors that a subscription lacks, and describes the result. It does not join a
// subscription that is complete, because that would take partitions from its consumers.
func CreateSubscription(ctx context.Context, c *client.Client, topic, name string, start client.Start, shared bool) (result string, err error) {
	t, err := c.Admin().DescribeTopic(ctx, topic)
	if err != nil {
		return "", err
	}
	if shared && t.Config.Compacted { // the brokers would refuse only after the cursors have been created
		return "", fmt.Errorf("topic %s is compacted, so it cannot have shared subscriptions", topic)
	}
	states, err := c.Admin().Subscriptions(ctx, topic)
	if err != nil {
		return "", err
	}
	var cursors, queues int
	for _, s := range states {
		if s.Subscription != name {
			continue
		}
		if cursors++; s.Queue != nil {
			queues++
		}
	}
	switch {
	case queues > 0 && !shared:
		return "", fmt.Errorf("subscription %s of %s exists and is shared: add --shared, or run `trunkline subscription unshare`", name, topic)
	case queues == len(t.Partitions), cursors == len(t.Partitions) && !shared:
		return "exists already", nil
	case queues > 0:
		// An interrupted worker has shared only some partitions, and the others may have no cursor yet.
		if cursors < len(t.Partitions) {
			return "", fmt.Errorf("subscription %s of %s is shared, but not on all partitions yet: its next worker completes it", name, topic)
		}
	case cursors < len(t.Partitions):
		s, err := c.Subscribe(ctx, topic, name, client.StartAt(start))
		if err != nil {
			return "", err
		}
		if err := s.Close(ctx); err != nil || !shared {
			return "is created", err
		}
	}
	// Every partition has a cursor now, so Latest skips nothing. It makes the call wait for all partitions.
	w, err := c.Worker(ctx, topic, name, client.StartAt(client.Latest()), client.WithPrefetch(0))
	if err != nil {
		return "", err
	}
	if cursors == 0 {
		return "is created, and shared", w.Close(ctx)
	}
	return "is shared now", w.Close(ctx)
}
