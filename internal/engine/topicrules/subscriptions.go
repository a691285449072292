package topicrules

import (
	"cmp"
	"iter"
	"time"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/keyfilter"
	"github.com/trunkline/trunkline/protocol/wire"
)

// CheckShared refuses a shared subscription on a compacted topic.
func CheckShared(topic string, c wire.TopicConfig) error {
	if !c.Compacted {
		return nil
	}
	return protocol.Errorf(protocol.CodeInvalidRequest, "topic %q is compacted, so it cannot have shared subscriptions: "+
		"compaction would remove messages that are not done; use an exclusive subscription or a watch", topic)
}

// CheckFirstQueue refuses to create a worker's subscription beside another work queue, unless the worker asks for that.
// A mistyped name would run all jobs of the topic a second time. shared yields the topic's shared subscriptions.
func CheckFirstQueue(topic string, o *wire.WorkOpen, shared iter.Seq[string]) error {
	if !o.OnlyFirst || o.Again {
		return nil
	}
	hasOther := false
	for name := range shared {
		if name == o.Subscription { // The worker's stream to another broker has just created it.
			return nil
		}
		hasOther = hasOther || protocol.IsWorkQueue(name)
	}
	if !hasOther {
		return nil
	}
	return protocol.Errorf(protocol.CodeNotFound, "topic %s has another work queue, but no %s: check the name. A further queue "+
		"gets every job too, and needs `trunkline subscription create %[1]s %[2]s --shared` or a worker with a start position",
		topic, o.Subscription)
}

// CheckGrowthWith refuses to add partitions to a topic that has a work queue with an ordered policy. Publishers learn of
// the new partitions at different times, so no moment separates the earlier jobs of a key from its later ones.
func CheckGrowthWith(topic, subscription string, p *wire.Policy) *protocol.Error {
	if !p.Ordered || !protocol.IsWorkQueue(subscription) {
		return nil
	}
	return protocol.Errorf(protocol.CodeInvalidConfig, "topic %s cannot get more partitions, because keys would move and its ordered "+
		"queue %s would run their jobs out of order. Add workers instead. Otherwise stop the publishers, let the queue finish, run "+
		"`trunkline subscription policy %[1]s %[2]s --ordered=false`, add the partitions, and turn the order on again", topic, subscription)
}

// CannotOrder refuses to let an ordered queue run messages that were appended before a time in Unix ms, until which added
// partitions may have moved their keys.
func CannotOrder(topic, subscription string, before int64) error {
	return protocol.Errorf(protocol.CodeInvalidConfig, "queue %s cannot keep the order of messages from before %s, because topic %s "+
		"got more partitions and keys have moved. Start the queue after those messages, or run them without the order, and "+
		"turn it on when none of them is unfinished", subscription, time.UnixMilli(before).UTC().Format(time.RFC3339), topic)
}

// CannotOrderYet refuses to order a queue before a time in Unix ms, until which Kafka producers may not know of added
// partitions.
func CannotOrderYet(topic, subscription string, before int64) error {
	return protocol.Errorf(protocol.CodeInvalidConfig, "queue %s cannot keep the order of messages before %s, because topic %s "+
		"got more partitions, and Kafka producers may use the former ones until then. Try again after that time",
		subscription, time.UnixMilli(before).UTC().Format(time.RFC3339), topic)
}

// FilterOf returns the key filter that a subscription stores for a consumer's selection, which may be nil.
func FilterOf(keys *wire.KeySelection) string {
	if keys == nil || keyfilter.Validate(keys.Filters...) != nil { // the stream is refused for invalid ones anyway
		return ""
	}
	return keyfilter.Text(keys.Filters...)
}

// CheckFilter refuses a client whose key filter differs from the one that its subscription stores, because a consumer
// acknowledges the records that it skips. The stored filter may name any key, so the error quotes it only if visible.
func CheckFilter(topic, subscription, stored, filter string, visible bool) error {
	has := "the key filter of other consumers"
	switch {
	case stored == filter:
		return nil
	case stored == "":
		has = "no key filter"
	case visible:
		has = "the key filter " + stored
	}
	return protocol.Errorf(protocol.CodeInvalidRequest,
		"subscription %s has %s, but this client's filters and rights select %s: "+
			"use another subscription or a reader, or change it with `trunkline subscription filter %s %[1]s`",
		subscription, has, cmp.Or(filter, "all records"), topic)
}

// CheckDestination refuses a compacted topic as the destination of dead letters, forwards, receipts or audit events.
// These may lack a key, carry a condition or find the partition full, and the broker could neither append nor skip
// them. It accepts nil, which stands for a topic that does not exist yet.
func CheckDestination(t *wire.TopicInfo) error {
	if t == nil || !t.Config.Compacted {
		return nil
	}
	return protocol.Errorf(protocol.CodeInvalidRequest,
		"topic %q is compacted, so it cannot receive dead letters, forwards, receipts or audit events", t.Name)
}

// RequireDeadLetterTopic refuses a policy that names a dead-letter topic if that topic, t, is nil. It applies when a
// policy is set by request; a worker may start before the topic exists.
func RequireDeadLetterTopic(p *wire.Policy, t *wire.TopicInfo) error {
	if !protocol.NamesDeadLetterTopic(p.DeadLetterTo) || t != nil {
		return nil
	}
	return protocol.Errorf(protocol.CodeTopicNotFound, "there is no topic %q for the dead letters", p.DeadLetterTo)
}

// DefaultDeadLetterConfig returns the settings of a default dead-letter topic. Any worker can fill that topic, so it
// needs a size limit, and queue retention keeps the limit from removing a dead letter.
func DefaultDeadLetterConfig() wire.TopicConfig {
	return wire.TopicConfig{DefaultPartitioner: true, QueueRetention: true, RetentionBytes: 1 << 30}
}

// RetainedSuffix follows a topic's name in that of the bucket with its retained MQTT messages. A compacted topic has no
// such bucket, because it retains its own records.
const RetainedSuffix = ".retained"

// CannotCompact refuses to turn compaction on for a topic that has a use which [CheckShared] or [CheckDestination]
// would refuse.
func CannotCompact(topic, why string) error {
	return protocol.Errorf(protocol.CodeInvalidConfig, "topic %q cannot be compacted, because %s", topic, why)
}
