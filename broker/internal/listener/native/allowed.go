package native

import (
	"context"
	"strings"

	"github.com/trunkline/trunkline/broker/internal/access"
	"github.com/trunkline/trunkline/internal/queue"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// allowed refuses a request that the client has no right to. A request that it does not name is for administrators.
func (c *conn) allowed(req *wire.Request) error {
	if c.who.Load().Rights.All() {
		return nil
	}
	switch {
	case req.Metadata != nil, req.Access != nil, req.ChangeAccess != nil, req.ExplainAccess != nil: // each goes by the client's rights itself
		return nil
	case req.InitProducer != nil:
		if who := c.who.Load(); !who.Rights.Publishes() {
			return c.refuse(who, protocol.RolePublish, "*", "")
		}
		return nil
	case req.CreateTopic != nil:
		r := req.CreateTopic
		if err := c.may(protocol.RoleManage, r.Name, ""); err != nil {
			return err
		}
		stock := c.srv.stock() // which has the topic if the request is a repeated one
		return c.room(r.Name, stock, findTopic(stock.Topics, r.Name), int(r.Partitions), r.Config)
	case req.DeleteTopic != nil:
		return c.mayDelete(req.DeleteTopic)
	case req.AlterTopic != nil:
		return c.mayAlter(req.AlterTopic)
	case req.AlterSubscription != nil:
		return c.mayUse(req.AlterSubscription.Topic, req.AlterSubscription.Subscription)
	case req.SubscriptionPolicy != nil:
		return c.mayPolicy(req)
	case req.WakeKeys != nil:
		return c.mayUse(req.WakeKeys.Topic, req.WakeKeys.Subscription)
	case req.ListParked != nil:
		return c.mayUse(req.ListParked.Topic, req.ListParked.Subscription)
	case req.PartitionState != nil:
		return c.maySee(req, req.PartitionState.Topic)
	case req.Subscriptions != nil:
		return c.maySee(req, req.Subscriptions.Topic)
	case req.ClusterStatus != nil, req.ClusterPlan != nil, req.ListMoves != nil, req.ListProducers != nil, req.ListClients != nil, req.ListQuarters != nil:
		return c.onCluster(protocol.RoleObserve)
	}
	return c.onCluster(protocol.RoleAdminister)
}

// changesCluster reports whether a request changes the metadata. Opening a producer does not count: every program does it.
func changesCluster(req *wire.Request) bool {
	return req.CreateTopic != nil || req.DeleteTopic != nil || req.AlterTopic != nil || req.SetBrokerState != nil || req.RaiseLevel != nil ||
		req.DeleteProducer != nil || req.ChangeAccess != nil || req.SubscriptionPolicy != nil && req.SubscriptionPolicy.Set != nil
}

// mayAlter also asks for room if the topic grows.
func (c *conn) mayAlter(r *wire.AlterTopic) error {
	if err := c.may(protocol.RoleManage, r.Name, ""); err != nil {
		return err
	}
	stock := c.srv.stock()
	t := findTopic(stock.Topics, r.Name)
	if t == nil {
		return nil
	}
	partitions, config := len(t.Partitions), t.Config
	if r.Partitions != nil {
		partitions = max(partitions, int(*r.Partitions))
	}
	if r.RetentionBytes != nil {
		config.RetentionBytes = *r.RetentionBytes
	}
	if r.SegmentBytes != nil {
		config.SegmentBytes = *r.SegmentBytes
	}
	return c.room(r.Name, stock, t, partitions, config)
}

// room refuses a topic unless one of the client's identities that manage it has room in its quota.
func (c *conn) room(topic string, stock access.Inventory, old *wire.TopicInfo, partitions int, config wire.TopicConfig) error {
	who := c.who.Load()
	var err error
	for _, member := range who.Members() {
		if member.Rights.May(protocol.RoleManage, topic, "") {
			if err = c.srv.book.Table().CheckQuota(member, stock, old, partitions, config); err == nil {
				return nil
			}
		}
	}
	if err == nil { // the right was revoked just now
		return c.refuse(who, protocol.RoleManage, topic, "")
	}
	return err
}

// mayDelete looks at the topic's name, whether the client named it or its ID. An ID that no topic has had yet is refused: it may be somebody's
// when the request is applied.
func (c *conn) mayDelete(r *wire.DeleteTopic) error {
	t, known := c.srv.cfg.Meta.Topic(r.ID)
	switch {
	case known:
		return c.mayByID(protocol.RoleManage, &t, "")
	case r.Name != "":
		return c.may(protocol.RoleManage, r.Name, "")
	case c.srv.cfg.Meta.Deleted(r.ID):
		return nil
	}
	return protocol.Errorf(protocol.CodeTopicNotFound, "there is no topic with id %d", r.ID)
}

// mayUse refuses a subscription that the client may not consume.
func (c *conn) mayUse(id protocol.TopicID, subscription string) error {
	t, err := c.srv.cfg.Topic(id)
	if err != nil {
		return err
	}
	return c.mayByID(protocol.RoleConsume, &t, subscription)
}

// mayPolicy shows a policy to whoever sees the topic. A change needs the rights of a worker that brings the policy.
func (c *conn) mayPolicy(req *wire.Request) error {
	r := req.SubscriptionPolicy
	if r.Set == nil {
		return c.maySee(req, r.Topic)
	}
	if err := c.mayUse(r.Topic, r.Subscription); err != nil || r.Set.DeadLetterTo == "" {
		return err
	}
	return c.may(protocol.RolePublish, r.Set.DeadLetterTo, "")
}

// maySee refuses a topic that is not there for the client.
func (c *conn) maySee(req *wire.Request, id protocol.TopicID) error {
	t, known := c.srv.cfg.Meta.Topic(id)
	if known && c.sees(t.Name) {
		return nil
	}
	if known {
		c.audit(kindOf(req), describeTopic(t.Name, ""), protocol.Errorf(protocol.CodeForbidden, "it has no role on the topic"))
	}
	return protocol.Errorf(protocol.CodeTopicNotFound, "there is no topic %d", id)
}

// mayProduceAs refuses the ID of a producer that is somebody else's, which the client would end.
func (c *conn) mayProduceAs(id protocol.ProducerID) error {
	if id.Internal() && !c.relayed {
		return protocol.Errorf(protocol.CodeForbidden, "producer %s is reserved for the brokers; using it would fence their producer", id)
	}
	if c.who.Load().Owner() == "" || !id.Named() || id.Internal() {
		return nil
	}
	ctx, cancel := context.WithTimeout(c.ctx, c.srv.cfg.Limits.RequestTimeout)
	defer cancel()
	var err error
	for _, member := range c.who.Load().Members() {
		if err = c.srv.cfg.Meta.MayProduce(ctx, id, member.Account); err == nil {
			break
		}
	}
	return err
}

// beginLetters is begin for the dead letters of a worker: they must not go where the client itself may not publish.
func (c *conn) beginLetters(open *wire.WorkOpen) (done func(), err error) {
	if open.Policy == nil || open.Policy.DeadLetterTo == "" {
		return func() {}, nil
	}
	done = c.note(use{role: protocol.RolePublish, topic: open.Policy.DeadLetterTo, letters: true})
	if err := c.may(protocol.RolePublish, open.Policy.DeadLetterTo, ""); err != nil {
		done()
		return nil, err
	}
	return done, nil
}

// maySettle refuses to forward messages to where the client itself may not publish. It adds the client's identity to each forward, which
// is checked again when it is written.
func (c *conn) maySettle(m *wire.Settle) error {
	for i := range m.Items {
		if m.Items[i].Verdict != wire.VerdictForward {
			continue
		}
		topic, _, _ := strings.Cut(m.Items[i].Text, "/")
		if !protocol.ValidName(topic) { // only a broker may abbreviate a name
			return protocol.Errorf(protocol.CodeInvalidName, "a message cannot be forwarded to %.64q", m.Items[i].Text)
		}
		if err := c.may(protocol.RolePublish, topic, ""); err != nil {
			c.audit("forward", describeTopic(topic, ""), err)
			return err
		}
		if identity := c.principal(hasRole(protocol.RolePublish, topic, "")); identity != "" {
			m.Items[i].Text = queue.EncodeForward(m.Items[i].Text, identity)
		}
	}
	return nil
}
