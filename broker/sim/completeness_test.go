package sim

import (
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/backend"
	"github.com/trunkline/trunkline/broker/internal/listener/kafka"
	"github.com/trunkline/trunkline/broker/sim/plan"
	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/kafkasettings"
	"github.com/trunkline/trunkline/protocol/wire"
)

// ungeneratedRequests gives the reason for each kind of request that no step sends.
var ungeneratedRequests = map[string]string{
	"AlterConfigs":      "It resets the settings that it omits, which the model does not follow. IncrementalAlterConfigs is generated.",
	"raise_level":       "All brokers of a world are of one release. `make mix` tests upgrades.",
	"resume_retention":  "The step rewind sends it, which needs a world with sites.",
	"keep_replica":      "It resolves replicas that have diverged, which no fault of the simulator may cause.",
	"delete_producer":   "The model has no rule for the sequences of named producers.",
	"responders":        "The model has no rule for requests and replies.",
	"check_transaction": "Only brokers send it, and only for a transaction that a partition has held for long.",
	"read_session":      "Only brokers send it, if the session that mqtt-visit describes has another coordinator.",
}

// TestEveryRequestIsGenerated compares the brokers' metrics, after a plan that has every verb, with their tables.
func TestEveryRequestIsGenerated(t *testing.T) {
	needsWorlds(t)
	p := readPlan(t, "testdata/every-verb.plan")
	steps := slices.Concat(p, readPlan(t, "testdata/every-site-verb.plan"))
	for _, verb := range plan.Verbs() {
		assert.True(t, slices.ContainsFunc(steps, func(s plan.Step) bool { return s.Verb == verb }), "the plan lacks %s", verb)
	}
	res, err := runner{}.run(p)
	require.NoError(t, err)
	require.Empty(t, res.unexpected(), "%s", res.trace)

	kinds := kafka.RequestNames()
	for field := range reflect.TypeFor[wire.Request]().Fields() {
		var req wire.Request
		reflect.ValueOf(&req).Elem().FieldByIndex(field.Index).Set(reflect.New(field.Type.Elem()))
		kinds = append(kinds, backend.RequestKind(&req))
	}
	for _, kind := range kinds {
		assert.True(t, slices.Contains(res.Requests, kind) || ungeneratedRequests[kind] != "", "generate %s, or give a reason", kind)
	}
	for kind := range ungeneratedRequests {
		assert.Contains(t, kinds, kind)
	}
}

// settingArguments names the argument that generates each setting of a topic, when it is created and when it is changed.
var settingArguments = map[string]string{
	"TopicSpec.Partitions": "create partitions", "TopicChange.Partitions": "grow topic",
	"TopicSpec.Replicas": "create replicas", "TopicChange.Replicas": "alter replicas",
	"TopicSpec.Retention": "create retention", "TopicChange.Retention": "alter retention",
	"TopicSpec.RetentionBytes": "create limit", "TopicChange.RetentionBytes": "alter limit",
	"TopicSpec.SegmentBytes": "create segment", "TopicChange.SegmentBytes": "alter segment",
	"TopicSpec.CompactionLag": "create lag", "TopicChange.CompactionLag": "alter lag",
	"TopicSpec.TombstoneRetention": "create tombstones", "TopicChange.TombstoneRetention": "alter tombstones",
	"TopicSpec.LogAppendTime": "create append-time", "TopicChange.LogAppendTime": "alter append-time",
	"TopicSpec.MaxKafkaBatchBytes": "create kafka-batch", "TopicChange.MaxKafkaBatchBytes": "alter kafka-batch",
	"TopicSpec.QueueRetention": "create kind", "TopicChange.QueueRetention": "alter queue",
	"TopicSpec.Compacted": "create kind", "TopicSpec.Partitioner": "create murmur2",
	"TopicSpec.ExplicitPartitioner": "create fnv1a", "TopicSpec.DefaultPartitioner": "create fnv1a", // without the argument
	"TopicSpec.LogCompaction": "create native", "TopicChange.LogCompaction": "kafka-configure native",
	"TopicSpec.StrictPartitioning": "create strict", "TopicChange.StrictPartitioning": "alter strict",
	"TopicSpec.NoStrictPartitioning": "create strict", // without the argument
	"TopicSpec.SegmentAge":           "create segment-age", "TopicChange.SegmentAge": "alter segment-age",
	"TopicSpec.KafkaSettings": "create codec", "TopicChange.KafkaSettings": "kafka-configure native",
}

// ungeneratedKafkaSettings gives the reason for each group of Kafka's topic settings that kafka-configure does not set.
var ungeneratedKafkaSettings = map[string]string{
	"cleanup.policy": "Only the step create sets it, because a topic of the model is compacted or not for all its life.",
	"unclean.leader.election.enable remote.storage.enable leader.replication.throttled.replicas " +
		"follower.replication.throttled.replicas errors.deadletterqueue.group.enable": "They concern features that do not exist.",
	"max.decompressed.message.bytes": "The model has one limit on the size of a record.",
	"message.timestamp.before.max.ms message.timestamp.after.max.ms message.timestamp.difference.max.ms": "The model has no timestamps.",
	"flush.messages flush.ms segment.jitter.ms segment.index.bytes index.interval.bytes file.delete.delay.ms preallocate " +
		"compression.gzip.level compression.lz4.level compression.zstd.level message.format.version message.downconversion.enable " +
		"internal.segment.bytes remote.copy.lag.ms remote.copy.lag.bytes " +
		"local.retention.ms local.retention.bytes remote.log.copy.disable remote.log.delete.on.disable": "They tune Kafka's own storage.",
}

func TestEveryTopicSettingIsGenerated(t *testing.T) {
	for _, settings := range []reflect.Type{reflect.TypeFor[client.TopicSpec](), reflect.TypeFor[client.TopicChange]()} {
		for _, field := range reflect.VisibleFields(settings) {
			verb, arg, _ := strings.Cut(settingArguments[settings.Name()+"."+field.Name], " ")
			_, generated := plan.Values(verb, arg)
			assert.True(t, generated || field.Anonymous, "generate %s.%s", settings.Name(), field.Name)
		}
	}
	var covered []string
	values, _ := plan.Values("kafka-configure", "set")
	for _, v := range values {
		covered = append(covered, strings.Split(v, ":")[0])
	}
	for names := range ungeneratedKafkaSettings {
		covered = append(covered, strings.Fields(names)...)
	}
	slices.Sort(covered)
	var accepted []string
	for _, key := range kafkasettings.Keys {
		accepted = append(accepted, key.Name)
	}
	assert.ElementsMatch(t, accepted, slices.Compact(covered), "generate each of Kafka's settings, or give a reason")
}
