package world

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/trunkline/trunkline/broker/sim/model"
	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/protocol"
)

// intrusion has a topic of requests and a reply topic, which only its own identities use.
type intrusion struct {
	*call
	requests, replies string
}

const ownedSubscription = "service"

// intrude lets one new identity subscribe and make a request, and another try to get at both. With the argument prepared,
// the operator creates the subscription first. With grown, the topic gets a partition in between.
func (c *call) intrude() error {
	name := fmt.Sprint("owned", c.unique())
	in, span := intrusion{c, name, name + ".replies"}, c.open()
	ctx, cancel := context.WithTimeout(c.ctx, operatorPatience)
	defer cancel()
	admin := c.operator.Admin()
	for _, topic := range []string{in.requests, in.replies} {
		defer func() {
			_ = c.administer(func(ctx context.Context) error { return c.deleteTopic(ctx, admin, topic) }) // It may not exist.
		}()
		if _, err := admin.CreateTopic(ctx, topic, client.TopicSpec{Partitions: c.Int("partitions")}); err != nil {
			return err
		}
	}
	if c.Has("prepared") {
		if err := in.subscribe(ctx, c.operator); err != nil {
			return err
		}
	}
	owner, err := in.user(ctx, name+"-owner", client.Rule{Role: protocol.RolePublish, Topics: name + "*"},
		client.Rule{Role: protocol.RoleConsume, Topics: in.replies, ReplyPrefix: "{identity}/"})
	if err != nil {
		return err
	}
	defer closing(owner)
	if err := in.answerOwnRequest(ctx, owner); err != nil {
		return err
	}
	if c.Has("grown") {
		if _, err := admin.AlterTopic(ctx, in.requests, client.TopicChange{Partitions: new(c.Int("partitions") + 1)}); err != nil {
			return err
		}
	}
	stranger, err := in.user(ctx, name+"-stranger")
	if err != nil {
		return err
	}
	defer closing(stranger)
	succeeded, err := in.try(stranger)
	span.To = c.now()
	c.update(func() {
		c.history.Intrusions = append(c.history.Intrusions, model.Intrusion{Span: span, Topic: name, Succeeded: succeeded})
	})
	return err
}

// user creates an identity that may consume both topics, and connects.
func (in intrusion) user(ctx context.Context, name string, more ...client.Rule) (*client.Client, error) {
	rules := append(more, client.Rule{Role: protocol.RoleConsume, Topics: in.requests}, client.Rule{Role: protocol.RoleConsume, Topics: in.replies})
	return in.connectNewIdentity(ctx, name, rules, client.WithReplyTopic(in.replies))
}

func (c *call) connectNewIdentity(ctx context.Context, name string, rules []client.Rule, opts ...client.Option) (*client.Client, error) {
	_, err := c.operator.Admin().ChangeIdentity(ctx, name, client.IdentityChange{
		Create: true, Tokens: []client.TokenSpec{{Name: "token", Token: token(name)}}, Grant: rules,
	})
	if err != nil {
		return nil, err
	}
	time.Sleep(2 * time.Second)
	ctx, cancel := c.request()
	defer cancel()
	return c.connect(ctx, c.network.Process(operatorAddr), name, name, opts...)
}

func (in intrusion) subscribe(ctx context.Context, nc *client.Client) error {
	s, err := nc.Subscribe(ctx, in.requests, ownedSubscription, client.StartAt(client.AtOffsets(nil)))
	if err == nil {
		closing(s)
	}
	return err
}

// answerOwnRequest returns once the subscription has an owner. An adoption does not wait for the metadata during a fault.
func (in intrusion) answerOwnRequest(ctx context.Context, owner *client.Client) error {
	s, err := owner.Subscribe(ctx, in.requests, ownedSubscription)
	if err != nil {
		return err
	}
	defer closing(s)
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	answered := make(chan error, 1)
	go func() {
		m, err := s.Receive(ctx)
		if err == nil {
			err = errors.Join(errorOf(owner.Reply(ctx, m, client.Record{})), s.Ack(m))
		}
		answered <- err
	}()
	_, err = owner.Request(ctx, in.requests, client.Record{})
	if err = errors.Join(err, <-answered); err != nil {
		return err
	}
	states, err := owner.Admin().Subscriptions(ctx, in.requests)
	if err == nil && (len(states) == 0 || states[0].Owner == "") {
		return errors.New("the subscription has no owner")
	}
	return err
}

// try returns the attempts that have succeeded, and the errors other than refusals.
func (in intrusion) try(stranger *client.Client) (succeeded []string, failed error) {
	attempt := func(what string, f func(context.Context) error) {
		ctx, cancel := in.request()
		defer cancel()
		err := f(ctx)
		if err == nil {
			succeeded = append(succeeded, what)
		}
		failed = errors.Join(failed, unless(err, client.ErrForbidden))
	}
	attempt("read replies", func(ctx context.Context) error {
		r, err := stranger.Reader(ctx, in.replies)
		if err != nil {
			return err
		}
		defer closing(r)
		return errorOf(r.Receive(ctx))
	})
	attempt("consume", func(ctx context.Context) error { return in.subscribe(ctx, stranger) })
	attempt("seek", func(ctx context.Context) error {
		return errorOf(stranger.Admin().SeekSubscription(ctx, in.requests, ownedSubscription, client.Seek{To: client.Latest()}))
	})
	attempt("delete", func(ctx context.Context) error {
		return errorOf(stranger.Admin().DeleteSubscription(ctx, in.requests, ownedSubscription))
	})
	return succeeded, failed
}
