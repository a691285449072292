package backend

import (
	"cmp"

	"github.com/trunkline/trunkline/internal/engine/access"
	"github.com/trunkline/trunkline/internal/engine/topicrules"
	"github.com/trunkline/trunkline/internal/kafkaaccess"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// checkInitProducer checks that the client may publish to some topic, and does not share its identity with a fleet.
func (p *Principal) checkInitProducer(*wire.InitProducer) error {
	if who := p.who.Load(); !who.Rights.Publishes() {
		return p.forbid(who, protocol.RolePublish, "*", "")
	}
	return checkNotInFleet(p.who.Load(), "named producers")
}

// checkCreateTopic checks the right to create the topic, and the quota.
func (p *Principal) checkCreateTopic(r *wire.CreateTopic) error {
	if err := p.checkTopicOperation(kafkaaccess.Create, r.Name); err != nil {
		return err
	}
	all := p.b.inventory() // contains the topic if the request is a retry
	return p.checkStorageQuota(r.Name, all, all.Catalog.Topic(r.Name), int(r.Partitions), r.Config)
}

// checkAlterTopic checks the right to alter the topic, and the quota if the topic grows.
func (p *Principal) checkAlterTopic(r *wire.AlterTopic) error {
	if err := p.checkTopicOperation(alterOperation(*r), r.Name); err != nil {
		return err
	}
	all := p.b.inventory()
	t := all.Catalog.Topic(r.Name)
	if t == nil {
		return nil
	}
	partitions := len(t.Partitions)
	if r.Partitions != nil {
		partitions = max(partitions, int(*r.Partitions))
	}
	config, err := topicrules.Alter(t.Config, r)
	if err != nil {
		return err
	}
	return p.checkStorageQuota(r.Name, all, t, partitions, config)
}

// checkDeleteTopic checks the right on the topic's name, whether the client gave the name or the ID. It refuses an ID
// that no topic has had yet, because someone else's topic may have it by the time the request is applied.
func (p *Principal) checkDeleteTopic(r *wire.DeleteTopic) error {
	t, known := p.b.cfg.Meta.Topic(r.ID)
	switch {
	case known && p.MayOnTopic(kafkaaccess.Delete, t.Name):
		return nil
	case known:
		return p.checkTopicByID(protocol.RoleManage, &t, "")
	case r.Name != "":
		return p.checkTopicOperation(kafkaaccess.Delete, r.Name)
	case p.b.cfg.Meta.Deleted(r.ID):
		return nil
	}
	return protocol.Errorf(protocol.CodeTopicNotFound, "there is no topic with id %d", r.ID)
}

// checkSubscription checks that the client's rules allow consuming a subscription. It ignores who owns it, and so is
// enough only for reading its state.
func (p *Principal) checkSubscription(id protocol.TopicID, subscription string) error {
	t, err := p.b.cfg.Topic(id)
	if err != nil {
		return err
	}
	return p.checkTopicByID(protocol.RoleConsume, &t, subscription)
}

// checkPolicyRequest lets any client that sees the topic read a policy. A change needs the rights of a worker that
// brings the policy, and is refused while the subscription has no owner.
func (p *Principal) checkPolicyRequest(r *wire.SubscriptionPolicy) error {
	if r.SetsFilter {
		return p.checkSubscriptionChange(kafkaaccess.AlterConfigs, r.Topic, r.Subscription, access.Adopted)
	}
	if r.Set == nil {
		return p.checkVisible(r, r.Topic)
	}
	return cmp.Or(p.checkSubscriptionChange(kafkaaccess.AlterConfigs, r.Topic, r.Subscription, access.Adopted), p.checkDeadLetterTopic(r.Set))
}

func (p *Principal) checkDeadLetterTopic(policy *wire.Policy) error {
	if !protocol.NamesDeadLetterTopic(policy.DeadLetterTo) {
		return nil
	}
	return p.checkTopic(protocol.RolePublish, policy.DeadLetterTo, "")
}

// checkVisible reports a topic that the client may not see as missing, and audits the refusal of the message.
func (p *Principal) checkVisible(message any, id protocol.TopicID) error {
	t, known := p.b.cfg.Meta.Topic(id)
	if known && p.who.Load().Rights.Sees(t.Name) {
		return nil
	}
	if known {
		p.audit(kindOf(message).name, describeTopic(t.Name, ""),
			protocol.Errorf(protocol.CodeForbidden, "it has no role on the topic"))
	}
	return protocol.Errorf(protocol.CodeTopicNotFound, "there is no topic %d", id)
}
