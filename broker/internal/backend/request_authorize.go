package backend

import (
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// authorizeRequest checks that the client may make a request. Any kind that is not listed here is for administrators.
func (p *Principal) authorizeRequest(req *wire.Request) error {
	if isBrokerRequest(req) && !p.IsBroker() {
		return protocol.Errorf(protocol.CodeForbidden, "only brokers may make this request")
	}
	if err := p.b.checkInternalTopicChange(req); err != nil || p.who.Load().Rights.All() {
		return err
	}
	switch {
	case req.Metadata != nil, req.Access != nil, req.ChangeAccess != nil, req.ExplainAccess != nil,
		req.ListTopicStats != nil, req.ReadUsage != nil, req.ReadPermissions != nil,
		req.CommitTransaction != nil, req.ListTransactions != nil, req.ManageMessages != nil: // their handlers check the rights
		return nil
	case req.InitProducer != nil:
		if who := p.who.Load(); !who.Rights.Publishes() {
			return p.forbid(who, protocol.RolePublish, "*", "")
		}
		return checkNotInFleet(p.who.Load(), "named producers")
	case req.CreateTopic != nil:
		r := req.CreateTopic
		if err := p.checkTopic(protocol.RoleManage, r.Name, ""); err != nil {
			return err
		}
		all := p.b.inventory() // contains the topic if the request is a retry
		return p.checkStorageQuota(r.Name, all, FindTopic(all.Topics, r.Name), int(r.Partitions), r.Config)
	case req.DeleteTopic != nil:
		return p.checkDeleteTopic(req.DeleteTopic)
	case req.AlterTopic != nil:
		return p.checkAlterTopic(req.AlterTopic)
	case req.AlterSubscription != nil:
		return p.checkSubscription(req.AlterSubscription.Topic, req.AlterSubscription.Subscription)
	case req.SubscriptionPolicy != nil:
		return p.checkPolicyRequest(req)
	case req.WakeKeys != nil:
		return p.checkSubscription(req.WakeKeys.Topic, req.WakeKeys.Subscription)
	case req.ExportQueue != nil:
		return p.checkSubscription(req.ExportQueue.Topic, req.ExportQueue.Subscription)
	case req.ImportQueue != nil:
		return p.checkImportQueue(req.ImportQueue)
	case req.ListParked != nil:
		return p.checkSubscription(req.ListParked.Topic, req.ListParked.Subscription)
	case req.PartitionState != nil:
		return p.checkVisible(req, req.PartitionState.Topic)
	case req.Responders != nil:
		return p.checkVisible(req, req.Responders.Topic)
	case req.Subscriptions != nil:
		return p.checkVisible(req, req.Subscriptions.Topic)
	case req.ReadHistory != nil && req.ReadHistory.Topic != 0:
		return p.checkVisible(req, req.ReadHistory.Topic)
	case req.MeasureLag != nil:
		return p.checkVisible(req, req.MeasureLag.Topic)
	case req.ListGroupOffsets != nil && req.ListGroupOffsets.Topic == 0: // the handler omits topics that the client may not see
		return nil
	case req.ListGroupOffsets != nil:
		return p.checkVisible(req, req.ListGroupOffsets.Topic)
	case req.ImportGroupOffsets != nil:
		return p.checkSubscription(req.ImportGroupOffsets.Topic, req.ImportGroupOffsets.Group) // the coordinator checks more
	case req.ClusterStatus != nil, req.ClusterPlan != nil, req.ListMoves != nil, req.ListProducers != nil, req.ListClients != nil, req.ListQuarters != nil,
		req.ListSessions != nil, req.DescribeSession != nil, req.ReadHistory != nil:
		return p.checkCluster(protocol.RoleObserve)
	}
	return p.checkCluster(protocol.RoleAdminister)
}

// changesCluster reports whether a request changes the metadata. Opening a producer does not count, since every client
// does it.
func changesCluster(req *wire.Request) bool {
	return req.CreateTopic != nil || req.DeleteTopic != nil || req.AlterTopic != nil || req.SetBrokerState != nil || req.RaiseLevel != nil ||
		req.DeleteProducer != nil || req.ChangeAccess != nil || req.SubscriptionPolicy != nil && req.SubscriptionPolicy.Set != nil
}

// checkAlterTopic checks the right to manage the topic, and the quota if the topic grows.
func (p *Principal) checkAlterTopic(r *wire.AlterTopic) error {
	if err := p.checkTopic(protocol.RoleManage, r.Name, ""); err != nil {
		return err
	}
	all := p.b.inventory()
	t := FindTopic(all.Topics, r.Name)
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
	if r.QueueRetention != nil {
		config.QueueRetention = *r.QueueRetention
	}
	return p.checkStorageQuota(r.Name, all, t, partitions, config)
}

// checkDeleteTopic checks the right on the topic's name, whether the client gave the name or the ID. It refuses an ID
// that no topic has had yet, because someone else's topic may have it by the time the request is applied.
func (p *Principal) checkDeleteTopic(r *wire.DeleteTopic) error {
	t, known := p.b.cfg.Meta.Topic(r.ID)
	switch {
	case known:
		return p.checkTopicByID(protocol.RoleManage, &t, "")
	case r.Name != "":
		return p.checkTopic(protocol.RoleManage, r.Name, "")
	case p.b.cfg.Meta.Deleted(r.ID):
		return nil
	}
	return protocol.Errorf(protocol.CodeTopicNotFound, "there is no topic with id %d", r.ID)
}

// checkSubscription checks that the client may consume a subscription.
func (p *Principal) checkSubscription(id protocol.TopicID, subscription string) error {
	t, err := p.b.cfg.Topic(id)
	if err != nil {
		return err
	}
	return p.checkTopicByID(protocol.RoleConsume, &t, subscription)
}

// checkPolicyRequest lets any client that sees the topic read a policy. A change needs the same rights as a worker that
// brings the policy.
func (p *Principal) checkPolicyRequest(req *wire.Request) error {
	r := req.SubscriptionPolicy
	if r.Set == nil {
		return p.checkVisible(req, r.Topic)
	}
	if err := p.checkSubscription(r.Topic, r.Subscription); err != nil || r.Set.DeadLetterTo == "" {
		return err
	}
	return p.checkTopic(protocol.RolePublish, r.Set.DeadLetterTo, "")
}

// checkVisible reports a topic that the client may not see as missing.
func (p *Principal) checkVisible(req *wire.Request, id protocol.TopicID) error {
	t, known := p.b.cfg.Meta.Topic(id)
	if known && p.who.Load().Rights.Sees(t.Name) {
		return nil
	}
	if known {
		p.audit(RequestKind(req), describeTopic(t.Name, ""), protocol.Errorf(protocol.CodeForbidden, "it has no role on the topic"))
	}
	return protocol.Errorf(protocol.CodeTopicNotFound, "there is no topic %d", id)
}
