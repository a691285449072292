package kafka

import (
	"context"
	"slices"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline/trunkline/protocol/wire"
)

// configResource identifies what a request describes or alters.
type configResource struct {
	kind kmsg.ConfigResourceType
	name string
}

func (c *conn) describeConfigs(ctx context.Context, req *kmsg.DescribeConfigsRequest) *kmsg.DescribeConfigsResponse {
	resp := req.ResponseKind().(*kmsg.DescribeConfigsResponse)
	c.server.cfg.CatchUp(ctx) // the client may have made a change through another broker
	var topics []topicLookup
	var resources []*kmsg.DescribeConfigsRequestResource
	key := func(r *kmsg.DescribeConfigsRequestResource) configResource {
		return configResource{r.ResourceType, r.ResourceName}
	}
	eachOnce(req.Resources, key, func(r *kmsg.DescribeConfigsRequestResource, _ bool) {
		if resources = append(resources, r); r.ResourceType == kmsg.ConfigResourceTypeTopic {
			topics = append(topics, topicLookup{name: &r.ResourceName})
		}
	})
	c.lookUpTopics(ctx, topics)
	for _, r := range resources {
		var entries []configEntry
		var err error
		switch r.ResourceType {
		case kmsg.ConfigResourceTypeTopic:
			if err = topics[0].err; err == nil {
				entries = c.server.settingsOf(topics[0].info).describe()
			}
			topics = topics[1:]
		case kmsg.ConfigResourceTypeBroker:
			entries, err = c.brokerConfig(ctx, r.ResourceName)
		default:
			err = refusef(kerr.InvalidRequest, "only topics and brokers have a configuration")
		}
		out := kmsg.DescribeConfigsResponseResource{
			ResourceType: r.ResourceType, ResourceName: r.ResourceName, ErrorCode: errorCode(err), ErrorMessage: errorMessage(err),
		}
		for _, e := range entries {
			if len(r.ConfigNames) == 0 || slices.Contains(r.ConfigNames, e.name) {
				out.Configs = append(out.Configs, describeEntry(e, req))
			}
		}
		resp.Resources = append(resp.Resources, out)
	}
	return resp
}

func describeEntry(e configEntry, req *kmsg.DescribeConfigsRequest) kmsg.DescribeConfigsResponseResourceConfig {
	out := kmsg.DescribeConfigsResponseResourceConfig{
		Name: e.name, Value: &e.value, Source: e.source, ConfigType: e.kind,
		IsDefault: e.source == kmsg.ConfigSourceDefaultConfig, ReadOnly: e.source == kmsg.ConfigSourceStaticBrokerConfig,
	}
	if req.IncludeSynonyms {
		out.ConfigSynonyms = []kmsg.DescribeConfigsResponseResourceConfigConfigSynonym{{Name: e.name, Value: &e.value, Source: e.source}}
	}
	if req.IncludeDocumentation && e.doc != "" {
		out.Documentation = &e.doc
	}
	return out
}

// topicDefaults maps the topic keys to the broker keys that hold their defaults.
var topicDefaults = map[string]string{
	keyPolicy: "log.cleanup.policy", keyRetention: "log.retention.ms", "retention.bytes": "log.retention.bytes",
	"segment.bytes": "log.segment.bytes", "min.compaction.lag.ms": "log.cleaner.min.compaction.lag.ms",
	"delete.retention.ms": "log.cleaner.delete.retention.ms", "message.timestamp.type": "log.message.timestamp.type",
	"max.message.bytes": "message.max.bytes", "min.insync.replicas": "min.insync.replicas", "compression.type": "compression.type",
	"unclean.leader.election.enable": "unclean.leader.election.enable",
}

// brokerConfig describes this broker by those of Kafka's keys that have a counterpart. The empty name asks for the
// dynamic defaults of all brokers, of which there are none.
func (c *conn) brokerConfig(ctx context.Context, name string) ([]configEntry, error) {
	cfg := &c.server.cfg
	self := decimal(uint64(cfg.Self))
	if name != "" && name != self {
		return nil, refusef(kerr.InvalidRequest, "this is broker %s: ask each broker for its own configuration", self)
	}
	if _, err := c.observe(ctx, &wire.Request{ClusterStatus: &wire.ClusterStatusRequest{}}); err != nil || name == "" {
		return nil, err
	}
	var entries []configEntry
	add := func(name string, kind kmsg.ConfigType, value string) {
		entries = append(entries, configEntry{name: name, kind: kind, value: value, source: kmsg.ConfigSourceStaticBrokerConfig})
	}
	replicas := c.server.defaultReplicas()
	add("broker.id", kmsg.ConfigTypeInt, self)
	add("node.id", kmsg.ConfigTypeInt, self)
	add("log.dirs", kmsg.ConfigTypeString, cfg.DataDir)
	add("auto.create.topics.enable", kmsg.ConfigTypeBoolean, strconv.FormatBool(cfg.AutoCreateTopics))
	add("delete.topic.enable", kmsg.ConfigTypeBoolean, "true")
	add("num.partitions", kmsg.ConfigTypeInt, decimal(cfg.DefaultPartitions))
	add("default.replication.factor", kmsg.ConfigTypeInt, decimal(replicas))
	add("max.connections", kmsg.ConfigTypeInt, decimal(cfg.MaxConnections))
	groups := cfg.GroupTimeouts
	add("transaction.max.timeout.ms", kmsg.ConfigTypeInt, decimal(uint64(cfg.MaxTransactionTimeout.Milliseconds())))
	add("offsets.retention.minutes", kmsg.ConfigTypeInt, decimal(uint64(groups.Retention.Minutes())))
	add("offsets.retention.check.interval.ms", kmsg.ConfigTypeLong, decimal(uint64(groups.ExpiryInterval().Milliseconds())))
	add("group.min.session.timeout.ms", kmsg.ConfigTypeInt, decimal(uint64(groups.MinSession.Milliseconds())))
	add("group.max.session.timeout.ms", kmsg.ConfigTypeInt, decimal(uint64(groups.MaxSession.Milliseconds())))
	add("group.initial.rebalance.delay.ms", kmsg.ConfigTypeInt, decimal(uint64(groups.InitialDelay.Milliseconds())))
	for _, b := range cfg.Brokers() {
		if b.ID == cfg.Self && b.Zone != "" {
			add("broker.rack", kmsg.ConfigTypeString, b.Zone)
		}
	}
	settings := c.server.settingsOf(&wire.TopicInfo{Replicas: replicas})
	for _, key := range topicKeys {
		if name, ok := topicDefaults[key.name]; ok {
			_, fallback := key.get(settings)
			add(name, key.kind, fallback)
		}
	}
	return entries, nil
}

func (c *conn) alterConfigs(ctx context.Context, req *kmsg.AlterConfigsRequest) *kmsg.AlterConfigsResponse {
	resp := req.ResponseKind().(*kmsg.AlterConfigsResponse)
	ctx, cancel := context.WithTimeout(ctx, alterTimeout)
	defer cancel()
	key := func(r *kmsg.AlterConfigsRequestResource) configResource {
		return configResource{r.ResourceType, r.ResourceName}
	}
	eachOnce(req.Resources, key, func(r *kmsg.AlterConfigsRequestResource, repeated bool) {
		out := kmsg.AlterConfigsResponseResource{ResourceType: r.ResourceType, ResourceName: r.ResourceName}
		out.ErrorCode, out.ErrorMessage = adminResult(c.alterConfig(ctx, key(r), repeated, req.ValidateOnly, func(t *topicSettings) error {
			values := configValues{}
			for _, e := range r.Configs {
				if err := values.add(e.Name, e.Value); err != nil {
					return err
				}
			}
			return t.replaceExisting(values)
		}))
		resp.Resources = append(resp.Resources, out)
	})
	return resp
}

func (c *conn) incrementalAlterConfigs(ctx context.Context, req *kmsg.IncrementalAlterConfigsRequest) *kmsg.IncrementalAlterConfigsResponse {
	resp := req.ResponseKind().(*kmsg.IncrementalAlterConfigsResponse)
	ctx, cancel := context.WithTimeout(ctx, alterTimeout)
	defer cancel()
	key := func(r *kmsg.IncrementalAlterConfigsRequestResource) configResource {
		return configResource{r.ResourceType, r.ResourceName}
	}
	eachOnce(req.Resources, key, func(r *kmsg.IncrementalAlterConfigsRequestResource, repeated bool) {
		out := kmsg.IncrementalAlterConfigsResponseResource{ResourceType: r.ResourceType, ResourceName: r.ResourceName}
		out.ErrorCode, out.ErrorMessage = adminResult(c.alterConfig(ctx, key(r), repeated, req.ValidateOnly, func(t *topicSettings) error {
			return t.applyOperations(r.Configs)
		}))
		resp.Resources = append(resp.Resources, out)
	})
	return resp
}

// replaceExisting is replace for a topic that exists, but keeps an unlimited retention unless the request names one. That
// is the default of a native topic, whose owner would not expect a change of another key to delete its old records.
func (t *topicSettings) replaceExisting(values configValues) error {
	if !values[keyRetention].given && !t.Compacted && t.RetentionMillis == 0 {
		values[keyRetention] = configValue{given: true, number: -1}
	}
	return t.replace(values)
}

// applyOperations applies the operations of an incremental change.
func (t *topicSettings) applyOperations(operations []kmsg.IncrementalAlterConfigsRequestResourceConfig) (err error) {
	values := configValues{}
	for _, op := range operations {
		switch op.Op {
		case kmsg.IncrementalAlterConfigOpSet:
			err = values.add(op.Name, op.Value)
		case kmsg.IncrementalAlterConfigOpDelete:
			_, err = values.reset(op.Name)
		case kmsg.IncrementalAlterConfigOpAppend, kmsg.IncrementalAlterConfigOpSubtract:
			err = t.editList(values, op)
		default:
			err = refusef(kerr.InvalidRequest, "there is no operation %d", op.Op)
		}
		if err != nil {
			return err
		}
	}
	onlyCompacted := !t.deletes
	if err := t.update(values); err != nil {
		return err
	}
	// A topic that is only compacted has no retention to fall back on, so either key alone would silently do nothing.
	retention, named := values[keyRetention]
	if onlyCompacted && t.Compacted && (t.deletes && !named || !t.deletes && retention.number > 0 && !values[keyPolicy].given) {
		return refusef(kerr.InvalidConfig, "to expire the keys of a compacted topic, set both %s=compact,delete and %s in one request", keyPolicy, keyRetention)
	}
	return nil
}

// editList adds the result of appending to or subtracting from a list to values.
func (t *topicSettings) editList(values configValues, op kmsg.IncrementalAlterConfigsRequestResourceConfig) error {
	key, err := findTopicKey(op.Name)
	if err != nil {
		return err
	}
	if key.kind != kmsg.ConfigTypeList || op.Value == nil {
		return refusef(kerr.InvalidConfig, "appending and subtracting need a value, and a key that holds a list; this is %s", op.Name)
	}
	current, _ := key.get(t)
	items := splitList(*op.Value)
	list := slices.DeleteFunc(splitList(current), func(item string) bool { return slices.Contains(items, item) })
	if op.Op == kmsg.IncrementalAlterConfigOpAppend {
		list = append(list, items...)
	}
	return values.add(op.Name, new(strings.Join(list, ",")))
}

// alterConfig changes a topic's settings by edit. It sends only the settings that differ, so that it does not undo a
// concurrent change of others.
func (c *conn) alterConfig(ctx context.Context, r configResource, repeated, validateOnly bool, edit func(*topicSettings) error) error {
	switch {
	case r.kind != kmsg.ConfigResourceTypeTopic:
		return refusef(kerr.InvalidRequest, "only the configuration of topics can be changed; a broker reads its own from its file")
	case repeated:
		return errRepeatedTopic
	}
	c.server.cfg.CatchUp(ctx)
	topic, err := c.topicToAlter(ctx, r.name)
	if err != nil {
		return err
	}
	old, next := topic.Config, c.server.settingsOf(topic)
	if err := edit(next); err != nil {
		return err
	}
	if next.Compacted != old.Compacted {
		return refusef(kerr.InvalidConfig, "%s cannot gain or lose compact once the topic exists: create another topic and copy the records", keyPolicy)
	}
	_, err = c.alterTopic(ctx, &wire.AlterTopic{
		Name:                r.name,
		RetentionMillis:     ifChanged(old.RetentionMillis, next.RetentionMillis),
		RetentionBytes:      ifChanged(old.RetentionBytes, next.RetentionBytes),
		SegmentBytes:        ifChanged(old.SegmentBytes, next.SegmentBytes),
		CompactionLagMillis: ifChanged(old.CompactionLagMillis, next.CompactionLagMillis),
		TombstoneMillis:     ifChanged(old.TombstoneMillis, next.TombstoneMillis),
		LogAppendTime:       ifChanged(old.LogAppendTime, next.LogAppendTime),
		MaxKafkaBatchBytes:  ifChanged(old.MaxKafkaBatchBytes, next.MaxKafkaBatchBytes),
	}, validateOnly)
	return err
}

func ifChanged[T comparable](old, next T) *T {
	if old == next {
		return nil
	}
	return &next
}
