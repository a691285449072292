package access

import (
	"slices"

	"github.com/trunkline/trunkline/internal/kafkaaccess"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// readByACL marks the entry of [Rights.topics] for an ACL that allows reading. Unlike the role consume, it gives no
// subscription unless another ACL allows the group of that name.
const readByACL = protocol.RoleKafkaACL

func isACL(rule wire.Rule) bool { return rule.Role == protocol.RoleKafkaACL }

// addACL also indexes what the data path asks about. An ACL that this release cannot read allows nothing.
func (r *Rights) addACL(rule wire.Rule) {
	g, err := kafkaaccess.ParseRule(rule)
	if err != nil {
		return
	}
	r.acls = append(r.acls, g)
	index := func(o kafkaaccess.Operation, role protocol.Role) {
		if g.Covers(o, kafkaaccess.Topic) {
			r.index(wire.Rule{Role: role, Topics: g.Names})
		}
	}
	index(kafkaaccess.Write, protocol.RolePublish)
	index(kafkaaccess.Read, readByACL)
	index(kafkaaccess.Describe, 0)
}

// HasACL reports whether a Kafka ACL allows an operation on a resource. It ignores all other roles.
func (r *Rights) HasACL(o kafkaaccess.Operation, resource kafkaaccess.Resource, name string) bool {
	return slices.ContainsFunc(r.acls, func(g kafkaaccess.Grant) bool { return g.Covers(o, resource) && protocol.MatchesPattern(g.Names, name) })
}

// MayOnTopic reports whether a role or an ACL allows one of Kafka's operations on a topic.
func (r *Rights) MayOnTopic(o kafkaaccess.Operation, topic string) bool {
	switch {
	case o == kafkaaccess.Read:
		return r.May(protocol.RoleConsume, topic, "")
	case o == kafkaaccess.Write:
		return r.May(protocol.RolePublish, topic, "")
	case o == kafkaaccess.Describe, o == kafkaaccess.DescribeConfigs && (r.observes || len(r.acls) == 0):
		return r.Sees(topic)
	case r.internal.has(topic):
		return r.all
	case r.HasACL(o, kafkaaccess.Topic, topic), o == kafkaaccess.Create && r.HasACL(o, kafkaaccess.Cluster, kafkaaccess.ClusterName):
		return true
	case o == kafkaaccess.DescribeConfigs:
		return slices.ContainsFunc(r.rules, func(rule wire.Rule) bool { return !isACL(rule) && protocol.MatchesPattern(rule.Topics, topic) })
	}
	return r.May(protocol.RoleManage, topic, "")
}

// MayGrow reports whether a topic may be created or enlarged, which makes it count against the quota.
func (r *Rights) MayGrow(topic string) bool {
	return r.MayOnTopic(kafkaaccess.Create, topic) ||
		len(r.acls) > 0 && (r.MayOnTopic(kafkaaccess.Alter, topic) || r.MayOnTopic(kafkaaccess.AlterConfigs, topic))
}

// MayUseTransactionalID reports whether Kafka's transactions may use an ID. A role that publishes allows all IDs, but an ACL
// on a topic allows none.
func (r *Rights) MayUseTransactionalID(id string) bool {
	return r.all || r.HasACL(kafkaaccess.Write, kafkaaccess.TransactionalID, id) ||
		slices.ContainsFunc(r.rules, func(rule wire.Rule) bool { return allows(rule, protocol.RolePublish, "") })
}

// MayChangeSubscription reports whether a client that may consume a subscription may also delete it (Delete) or set its
// policy (AlterConfigs). The role consume allows both, but the ACL to read allows neither.
func (r *Rights) MayChangeSubscription(o kafkaaccess.Operation, topic, subscription string) bool {
	return r.all || r.HasACL(o, kafkaaccess.Group, subscription) ||
		r.find(topic, func(rule wire.Rule) bool { return allows(rule, protocol.RoleConsume, subscription) })
}

// MayOnOffsets reports whether a group's offsets on a topic may be fetched (Describe), committed (Read) or deleted (Delete).
func (r *Rights) MayOnOffsets(o kafkaaccess.Operation, topic, group string) bool {
	switch o {
	case kafkaaccess.Describe:
		return r.observes || r.MayConsumeAs(topic, group) || r.HasACL(o, kafkaaccess.Group, group) && r.Sees(topic)
	case kafkaaccess.Delete:
		return r.May(protocol.RoleConsume, topic, "") && r.MayChangeSubscription(o, topic, asSubscription(group))
	}
	return r.MayConsumeAs(topic, group)
}
