package world

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/trunkline/trunkline/broker/sim/model"
	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/archive/promotion"
	"github.com/trunkline/trunkline/protocol"
)

// unknownBroker is an ID that no broker of a world has.
const unknownBroker = 99

// clearRefusals are the errors that tell an operator that a command was not carried out, and why.
var clearRefusals = append([]error{
	client.ErrNotFound, client.ErrInUse, client.ErrTopicExists, client.ErrMessageNotFound, promotion.ErrActive,
	kerr.TopicAlreadyExists, kerr.UnknownTopicOrPartition, kerr.UnknownTopicID,
}, refusals...)

// repeat runs a command. If that succeeds and the step has the flag twice, it runs the command again.
func (c *call) repeat(command func() error) error {
	if err := command(); err != nil || !c.Has("twice") {
		return err
	}
	return unless(command(), clearRefusals...)
}

// makeMistakes sends the mistyped and the stale form of a step's command, after which the operator sends the right one.
func (c *call) makeMistakes() (err error) {
	if c.Has("typo") {
		err = c.mistype()
	}
	if c.Has("stale") && err == nil && !c.config.Has("sites") && len(c.planned("lose-majority")) == 0 { // These make old facts true again.
		err = unless(c.actOnStaleFacts(), errNothingToDo)
	}
	return err
}

// attempt records a command that must have no effect.
func (c *call) attempt(m model.Mistake, command func(context.Context, *client.Admin) error) error {
	m.Span, m.Verb, m.Topic = c.open(), c.Verb, c.Text("topic")
	ctx, cancel := c.request()
	defer cancel()
	err := command(ctx, c.operator.Admin())
	c.tracef("  the mistaken %s gets the answer %v", c.Verb, err)
	c.update(func() { m.To, m.Accepted = c.now(), err == nil; c.history.Mistakes = append(c.history.Mistakes, m) })
	return unless(err, clearRefusals...)
}

// mistype omits the last letter of the name that the argument typo chooses.
func (c *call) mistype() error {
	if c.Verb == "work" {
		return c.mistypeWorker()
	}
	names := map[string]string{"topic": c.Text("topic"), "group": c.Text("group"), "tenant": c.Text("tenant"), "broker": c.Text("broker")}
	right := names[c.Text("typo")]
	wrong := right[:len(right)-1]
	names[c.Text("typo")] = wrong
	topic, group := names["topic"], names["group"]
	return c.attempt(model.Mistake{Mistyped: wrong, Impossible: true}, func(ctx context.Context, admin *client.Admin) error {
		switch c.Verb {
		case "grow":
			return errorOf(admin.AlterTopic(ctx, topic, client.TopicChange{Partitions: new(7)}))
		case "alter":
			return errorOf(admin.AlterTopic(ctx, topic, client.TopicChange{Retention: new(time.Second)}))
		case "recreate":
			return c.deleteTopic(ctx, admin, topic)
		case "seek":
			return errorOf(admin.SeekSubscription(ctx, topic, group, client.Seek{To: client.Latest(), Force: c.Has("force")}))
		case "unsubscribe":
			return errorOf(admin.DeleteSubscription(ctx, topic, group))
		case "set-policy":
			return errorOf(admin.SetSubscriptionPolicy(ctx, topic, group, client.JobPolicy{MaxAttempts: 1}))
		case "revoke":
			return errorOf(admin.ChangeIdentity(ctx, wrong, client.IdentityChange{Suspended: new(true)}))
		case "quota":
			return errorOf(admin.ChangeIdentity(ctx, wrong, client.IdentityChange{Quota: &client.QuotaChange{Connections: new(uint32(1))}}))
		}
		return admin.SetBrokerState(ctx, unknownBroker, brokerStates[c.Verb])
	})
}

var brokerStates = map[string]protocol.BrokerState{"drain": protocol.BrokerDrained, "decommission": protocol.BrokerLeaving}

// mistypeWorker starts a worker with a mistyped subscription on a topic that has the right one. The worker finishes no
// job, and the operator deletes any subscription that it has created, so that retention is as it would be without it.
func (c *call) mistypeWorker() error {
	const wrong = "works" // It differs from the name of the other mistakes, which must find no subscription.
	ctx, cancel := c.request()
	defer cancel()
	if !c.calmSince(c.now()) || errorOf(c.operator.Admin().SubscriptionPolicy(ctx, c.topic.Name, model.Work)) != nil {
		return nil
	}
	m := model.Mistake{Span: c.open(), Verb: c.Verb, Topic: c.topic.Name, Mistyped: wrong}
	if worker, err := c.operator.Worker(ctx, c.topic.Name, wrong); err == nil {
		running, stop := context.WithTimeout(ctx, 100*time.Millisecond)
		defer stop()
		_ = worker.Run(running, func(ctx context.Context, j *client.Job) error { // Only what it receives matters.
			id := c.identifyRecord(&j.Record)
			c.update(func() { m.Jobs = append(m.Jobs, id) })
			<-running.Done()
			return errJobFails
		})
	}
	c.update(func() { m.To = c.now(); c.history.Mistakes = append(c.history.Mistakes, m) })
	return c.lift(func() error {
		return c.eventually("the mistyped subscription is deleted", func() bool {
			ctx, cancel := context.WithTimeout(c.world.ctx, patience)
			defer cancel()
			_, err := c.operator.Admin().DropSubscription(ctx, c.topic.Name, wrong)
			return unless(err, client.ErrNotFound, client.ErrTopicNotFound) == nil
		})
	})
}

// actOnStaleFacts sends a command that would have been right earlier, if the world has changed accordingly.
func (c *call) actOnStaleFacts() error {
	switch c.Verb {
	case "grow": // The topic has its first number of partitions.
		return c.attempt(model.Mistake{}, func(ctx context.Context, admin *client.Admin) error {
			return errorOf(admin.AlterTopic(ctx, c.topic.Name, client.TopicChange{Partitions: new(c.topic.created.Int("partitions"))}))
		})
	case "alter": // The topic has yet to be created. In a fault, the request might arrive after a later deletion.
		return c.exclusively(c.topic.Name, func() error {
			if c.settings(c.topic).To == model.Never || !c.calmSince(c.now()) {
				return nil
			}
			return c.attempt(model.Mistake{Impossible: true}, func(_ context.Context, admin *client.Admin) error {
				return c.administer(func(ctx context.Context) error {
					return errorOf(admin.CreateTopic(ctx, c.topic.Name, client.TopicSpec{}))
				})
			})
		})
	case "cancel": // The topic has not been re-created. In a fault, the replicas of the former one may still exist.
		id := client.MessageID{Offset: protocol.Offset(c.Int("back"))}
		c.update(func() { id.Topic = c.topic.formerID })
		if id.Topic == 0 || !c.undisturbedSince(c.now()) {
			return nil
		}
		return c.attempt(model.Mistake{Impossible: true}, func(ctx context.Context, _ *client.Admin) error {
			return c.operator.CancelMessage(ctx, c.topic.Name, id, client.InSubscription(model.Work))
		})
	}
	retired := locked(c.world, func() int { return 1 + slices.IndexFunc(c.nodes, func(n *node) bool { return n.retired }) })
	if retired == 0 {
		return nil
	}
	return c.attempt(model.Mistake{Impossible: true}, func(ctx context.Context, admin *client.Admin) error { // The broker is a member.
		return admin.SetBrokerState(ctx, protocol.BrokerID(retired), brokerStates[c.Verb])
	})
}

// promoteAgain repeats the command that has made the active site what it is, if the step has the flag twice.
func (p *promoter) promoteAgain() error {
	if !p.Has("twice") {
		return nil
	}
	return p.attempt(model.Mistake{Impossible: true}, func(ctx context.Context, _ *client.Admin) error {
		return errorOf(promotion.Promote(ctx, p.archiveIn(&p.store), promotion.Options{Site: p.activeSite().name, Force: p.Forced}))
	})
}

// resendAgain repeats a resend if the step has the flag twice. It must offer no dead letter that has just been resent.
func (c *call) resendAgain(nc *client.Client, resent map[protocol.Offset]bool) error {
	if !c.Has("twice") {
		return nil
	}
	ctx, cancel := c.request()
	defer cancel()
	m := model.Mistake{Span: c.open(), Verb: c.Verb, Topic: deadLetters(c.record.Tenant), Impossible: true}
	_, err := nc.Admin().ResendDeadLetters(ctx, m.Topic, func(l *client.DeadLetter) (bool, error) {
		m.Accepted = m.Accepted || resent[l.Message.Offset]
		return false, nil
	})
	if m.To = c.now(); c.calmSince(c.record.From) { // A forced promotion may have lost the first resend.
		c.update(func() { c.history.Mistakes = append(c.history.Mistakes, m) })
	}
	return err
}

// setPolicy adds a dead-letter topic to the policy that the workers have. Those that start later still have the old policy.
func (c *call) setPolicy() error {
	policy, from := c.topic.policy, c.now()
	policy.DeadLetterTopic = deadLetters(c.topic.Tenant)
	err := c.repeat(func() error {
		ctx, cancel := c.request()
		defer cancel()
		return errorOf(c.operator.Admin().SetSubscriptionPolicy(ctx, c.topic.Name, c.Text("group"), policy))
	})
	if err == nil {
		e := &model.Event{Kind: model.DeadLettersAdded, Target: c.topic.Name, Span: model.Span{From: from, To: c.now()}}
		c.update(func() { c.history.Events = append(c.history.Events, e) })
	}
	return unless(c.unlessOrderRefused(c.Text("group"), err), client.ErrNotFound)
}

// takeInventory lists what exists at the end.
func (c *call) takeInventory() error {
	ctx, cancel := c.request()
	defer cancel()
	admin, found := c.operator.Admin(), model.Inventory{Settings: map[string]model.Settings{}}
	topics, err := admin.ListTopics(ctx)
	access, accessErr := admin.Access(ctx)
	if err = errors.Join(err, accessErr); err != nil {
		return err
	}
	for _, identity := range access.Identities {
		found.Names = append(found.Names, identity.Name)
	}
	for _, t := range topics {
		if found.Names = append(found.Names, t.Name); c.world.topic(t.Name) == nil {
			continue
		}
		found.Settings[t.Name] = model.Settings{
			Partitions: len(t.Partitions), Retention: t.Config.Retention, Limit: int(t.Config.RetentionBytes),
			Queue: t.Config.QueueRetention,
		}
		subscriptions, lagErr := admin.Lag(ctx, t.Name)
		err = errors.Join(err, lagErr)
		for _, s := range subscriptions {
			if found.Names = append(found.Names, s.Subscription); s.Subscription == model.Work && s.DeadLetterTopic != deadLetters(tenantOf(t.Name)) {
				found.OtherDeadLetters = append(found.OtherDeadLetters, t.Name)
			}
		}
	}
	c.update(func() { c.history.Inventory = found })
	return err
}
