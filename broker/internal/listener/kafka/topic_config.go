package kafka

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline/trunkline/broker/internal/backend"
	"github.com/trunkline/trunkline/protocol/wire"
)

const (
	keyPolicy    = "cleanup.policy"
	keyRetention = "retention.ms"

	// Topics that are created through Kafka's protocol get Kafka's default retention.
	defaultRetentionMillis = 7 * 24 * 3_600_000
	// Clients write "for ever" as a huge number. These are the highest values that the metadata accepts.
	foreverMillis  = 100 * 365 * 24 * 3_600_000
	unlimitedBytes = 1 << 60

	// These are the defaults that the metadata fills in for a compacted topic.
	defaultLagMillis        = 60_000
	defaultTombstoneMillis  = 24 * 3_600_000
	defaultCompactedSegment = 16 << 20
)

// topicSettings is a topic's configuration while it is translated to or from Kafka's keys.
type topicSettings struct {
	wire.TopicConfig
	deletes  bool // cleanup.policy includes delete, which makes retention.ms the time to live of a compacted topic
	majority int64
	broker   *Config
}

func (s *Server) settingsOf(t *wire.TopicInfo) *topicSettings {
	c := t.Config
	return &topicSettings{TopicConfig: c, deletes: !c.Compacted || c.RetentionMillis > 0, majority: int64(t.Replicas/2 + 1), broker: &s.cfg}
}

// configValue is a value that has the type of its key. The zero value asks for the default.
type configValue struct {
	given  bool
	text   string
	number int64 // if the type is an integer
}

// topicKey is one of Kafka's topic configuration keys. No value is stored for its own sake: a key either maps to a
// setting, or accepts only values under which clients see the same behaviour, and is then described by what applies here.
type topicKey struct {
	name string
	kind kmsg.ConfigType
	doc  string // what the key does here; it also explains a refusal
	// get returns the value that applies, and the default.
	get func(*topicSettings) (value, fallback string)
	// set changes the settings, or refuses the value.
	set func(*topicSettings, configValue) error
}

// topicKeys lists every key that is accepted. The policy comes first, because the meaning of other keys depends on it.
var topicKeys = slices.Concat([]topicKey{
	{keyPolicy, kmsg.ConfigTypeList, "One of delete, compact and compact,delete. Compaction is chosen when the topic is created.",
		getPolicy, setPolicy},
	{keyRetention, kmsg.ConfigTypeLong, "How long records are kept after they were appended; -1 keeps them for ever.",
		getRetention, setRetention},
	{"retention.bytes", kmsg.ConfigTypeLong, "The size of a partition above which its oldest records are deleted; -1 sets no limit.",
		getRetentionBytes, setRetentionBytes},
	{"segment.bytes", kmsg.ConfigTypeInt, "The size of a segment file, from 64 KiB to 1 GiB.", getSegment, setSegment},
	compactionKey("min.compaction.lag.ms", "How long a compacted topic keeps superseded records, while they do not take too much space.",
		defaultLagMillis, 0, func(t *topicSettings) *uint64 { return &t.CompactionLagMillis }),
	compactionKey("delete.retention.ms", "How long a compacted topic keeps tombstones.",
		defaultTombstoneMillis, 1, func(t *topicSettings) *uint64 { return &t.TombstoneMillis }),
	{"message.timestamp.type", kmsg.ConfigTypeString, "Either CreateTime or LogAppendTime.",
		getTimestampType, setTimestampType},
	{"max.message.bytes", kmsg.ConfigTypeInt, "The largest batch that a Kafka producer may send, up to the broker's limits.max_batch. " +
		"Each record must also fit in limits.max_record.",
		getMaxMessage, setMaxMessage},
	{"min.insync.replicas", kmsg.ConfigTypeInt, "Every write waits for a majority of the replicas, and cannot wait for more.",
		getMinInSync, setMinInSync},
	{"max.compaction.lag.ms", kmsg.ConfigTypeLong, "There is no deadline for removing superseded records from disk.",
		constant(maxLong), setMaxLag},

	fixedKey("compression.type", kmsg.ConfigTypeString, "producer", "Batches are stored as the producer compressed them."),
	fixedKey("unclean.leader.election.enable", kmsg.ConfigTypeBoolean, "false", "Only a replica with all acknowledged records can lead."),
	fixedKey("remote.storage.enable", kmsg.ConfigTypeBoolean, "false", noTiers),
	fixedKey("message.timestamp.before.max.ms", kmsg.ConfigTypeLong, maxLong, anyTimestamp),
	fixedKey("message.timestamp.after.max.ms", kmsg.ConfigTypeLong, maxLong, anyTimestamp),
	fixedKey("message.timestamp.difference.max.ms", kmsg.ConfigTypeLong, maxLong, anyTimestamp),
	fixedKey("leader.replication.throttled.replicas", kmsg.ConfigTypeList, "", movesThrottled),
	fixedKey("follower.replication.throttled.replicas", kmsg.ConfigTypeList, "", movesThrottled),
},
	inertKeys("Every write is flushed before it is acknowledged.", kmsg.ConfigTypeLong, "flush.messages=1", "flush.ms=0"),
	inertKeys("Retention and compaction do not wait for a segment to be closed.", kmsg.ConfigTypeLong, "segment.ms=604800000", "segment.jitter.ms=0"),
	inertKeys("Compaction is continuous.", kmsg.ConfigTypeDouble, "min.cleanable.dirty.ratio=0.0"),
	inertKeys(ownFiles, kmsg.ConfigTypeInt, "segment.index.bytes=10485760", "index.interval.bytes=4096"),
	inertKeys(ownFiles, kmsg.ConfigTypeLong, "file.delete.delay.ms=0"),
	inertKeys(ownFiles, kmsg.ConfigTypeBoolean, "preallocate=false"),
	inertKeys("Brokers do not recompress batches.", kmsg.ConfigTypeInt, "compression.gzip.level=-1", "compression.lz4.level=9", "compression.zstd.level=3"),
	inertKeys(oneFormat, kmsg.ConfigTypeString, "message.format.version=3.0-IV1"),
	inertKeys(oneFormat, kmsg.ConfigTypeBoolean, "message.downconversion.enable=false"),
	inertKeys(noTiers, kmsg.ConfigTypeLong, "local.retention.ms=-2", "local.retention.bytes=-2"),
	inertKeys(noTiers, kmsg.ConfigTypeBoolean, "remote.log.copy.disable=false", "remote.log.delete.on.disable=false"),
)

// TopicSettingNames returns the keys that a topic's configuration accepts.
func TopicSettingNames() (names []string) {
	for _, key := range topicKeys {
		names = append(names, key.name)
	}
	return names
}

const (
	maxLong        = "9223372036854775807"
	noTiers        = "There is no tiered storage."
	anyTimestamp   = "Timestamps are not compared with the broker's clock."
	movesThrottled = "The brokers' own configuration limits the moves of replicas."
	ownFiles       = "It tunes Kafka's files, which Trunkline does not have."
	oneFormat      = "Only version 2 of Kafka's record format is supported."
)

func constant(value string) func(*topicSettings) (string, string) {
	return func(*topicSettings) (string, string) { return value, value }
}

// fixedKey accepts only the value that describes how Trunkline works.
func fixedKey(name string, kind kmsg.ConfigType, value, doc string) topicKey {
	return topicKey{name, kind, doc, constant(value), func(_ *topicSettings, v configValue) error {
		if v.given && !strings.EqualFold(v.text, value) {
			return fmt.Errorf("only %q is supported", value)
		}
		return nil
	}}
}

// inertKeys accept any value of their type, because none would change what clients see. Each is given as name=value.
func inertKeys(doc string, kind kmsg.ConfigType, pairs ...string) (keys []topicKey) {
	for _, pair := range pairs {
		name, value, _ := strings.Cut(pair, "=")
		keys = append(keys, topicKey{name, kind, "It has no effect. " + doc, constant(value), func(*topicSettings, configValue) error { return nil }})
	}
	return keys
}

// compactionKey is a duration that, as in Kafka, has no effect unless the topic is compacted. A value of 0 is stored
// as zeroMeans, since a stored 0 stands for the default.
func compactionKey(name, doc string, fallback, zeroMeans uint64, field func(*topicSettings) *uint64) topicKey {
	get := func(t *topicSettings) (string, string) {
		return decimal(cmp.Or(*field(t), fallback)), decimal(fallback)
	}
	return topicKey{name, kmsg.ConfigTypeLong, doc, get, func(t *topicSettings, v configValue) error {
		switch {
		case v.number < 0:
			return errors.New("it must not be negative")
		case !t.Compacted:
		case v.given:
			*field(t) = cmp.Or(min(uint64(v.number), foreverMillis), zeroMeans)
		default:
			*field(t) = 0
		}
		return nil
	}}
}

func decimal[N int | int64 | uint32 | uint64](n N) string { return strconv.FormatInt(int64(n), 10) }

// limitText and parseLimit translate between limits whose absence is 0 here and -1 in Kafka.
func limitText(n uint64) string {
	if n == 0 {
		return "-1"
	}
	return decimal(n)
}

func parseLimit(n, highest int64) uint64 {
	if n < 0 || n > highest {
		return 0
	}
	return uint64(max(n, 1))
}

func splitList(text string) []string {
	return strings.FieldsFunc(text, func(r rune) bool { return r == ',' || r == ' ' })
}

func getPolicy(t *topicSettings) (value, fallback string) {
	switch {
	case !t.Compacted:
		return "delete", "delete"
	case t.deletes:
		return "compact,delete", "delete"
	}
	return "compact", "delete"
}

func setPolicy(t *topicSettings, v configValue) error {
	policies := splitList(v.text)
	if v.given && len(policies) == 0 || slices.ContainsFunc(policies, func(p string) bool { return p != "compact" && p != "delete" }) {
		return errors.New("there is no such policy")
	}
	t.Compacted, t.deletes = slices.Contains(policies, "compact"), !v.given || slices.Contains(policies, "delete")
	if !t.deletes {
		t.RetentionMillis = 0
	}
	return nil
}

func getRetention(t *topicSettings) (value, fallback string) {
	if !t.deletes || t.QueueRetention {
		return "-1", "-1"
	}
	return limitText(t.RetentionMillis), decimal(defaultRetentionMillis)
}

func setRetention(t *topicSettings, v configValue) error {
	switch {
	case v.number < -1:
		return errors.New("it must be at least -1")
	case t.QueueRetention && v.given && parseLimit(v.number, foreverMillis) > 0:
		return errQueueRetention
	case !t.deletes, t.QueueRetention:
	case v.given:
		t.RetentionMillis = parseLimit(v.number, foreverMillis)
	default:
		t.RetentionMillis = defaultRetentionMillis
	}
	return nil
}

var errQueueRetention = errors.New("the topic has queue retention, so it removes a record only when its subscriptions are done with it")

// getRetentionBytes hides the RetentionBytes of a topic that refuses writes instead of deleting records.
func getRetentionBytes(t *topicSettings) (value, fallback string) {
	if t.Compacted || t.QueueRetention {
		return "-1", "-1"
	}
	return limitText(t.RetentionBytes), "-1"
}

func setRetentionBytes(t *topicSettings, v configValue) error {
	var limit uint64
	if v.given {
		limit = parseLimit(v.number, unlimitedBytes)
	}
	switch {
	case t.QueueRetention && limit > 0:
		return errQueueRetention
	case t.QueueRetention:
	case !t.Compacted:
		t.RetentionBytes = limit
	case t.deletes && limit > 0:
		return errors.New("a compacted topic never deletes the latest value of a key to make room, so use retention.ms")
	}
	return nil
}

func getSegment(t *topicSettings) (value, fallback string) {
	size := uint64(t.broker.SegmentBytes)
	if t.Compacted {
		size = defaultCompactedSegment
	}
	return decimal(cmp.Or(t.SegmentBytes, size)), decimal(size)
}

func setSegment(t *topicSettings, v configValue) error {
	if v.given && v.number <= 0 { // the metadata checks the range
		return errors.New("it must be positive")
	}
	t.SegmentBytes = uint64(v.number)
	return nil
}

func getTimestampType(t *topicSettings) (value, fallback string) {
	if t.LogAppendTime {
		return "LogAppendTime", "CreateTime"
	}
	return "CreateTime", "CreateTime"
}

func setTimestampType(t *topicSettings, v configValue) error {
	if t.LogAppendTime = v.text == "LogAppendTime"; v.given && !t.LogAppendTime && v.text != "CreateTime" {
		return errors.New("there is no such type")
	}
	return nil
}

func getMaxMessage(t *topicSettings) (value, fallback string) {
	limit := uint64(t.broker.MaxBatchBytes)
	return decimal(min(cmp.Or(t.MaxKafkaBatchBytes, limit), limit)), decimal(limit)
}

func setMaxMessage(t *topicSettings, v configValue) error {
	if v.number < 0 || v.number > int64(t.broker.MaxBatchBytes) {
		return fmt.Errorf("it must be from 0 to %d", t.broker.MaxBatchBytes)
	}
	if t.MaxKafkaBatchBytes = 0; v.given {
		t.MaxKafkaBatchBytes = uint64(max(v.number, 1))
	}
	return nil
}

func getMinInSync(t *topicSettings) (value, fallback string) {
	return decimal(t.majority), decimal(t.majority)
}

func setMinInSync(t *topicSettings, v configValue) error {
	if v.given && (v.number < 1 || v.number > t.majority) {
		return fmt.Errorf("it must be from 1 to %d for this topic", t.majority)
	}
	return nil
}

func setMaxLag(t *topicSettings, v configValue) error {
	if v.given && t.Compacted && v.number != math.MaxInt64 {
		return fmt.Errorf("only %s is supported", maxLong)
	}
	return nil
}

// configValues holds the keys that a request sets or resets.
type configValues map[string]configValue

func findTopicKey(name string) (*topicKey, error) {
	if i := slices.IndexFunc(topicKeys, func(k topicKey) bool { return k.name == name }); i >= 0 {
		return &topicKeys[i], nil
	}
	return nil, refusef(kerr.InvalidConfig, "Unknown topic config name: %q", backend.Truncate(name, 100))
}

// reset asks for the default of a key.
func (all configValues) reset(name string) (*topicKey, error) {
	key, err := findTopicKey(name)
	if err != nil {
		return nil, err
	}
	if _, repeated := all[name]; repeated {
		return nil, refusef(kerr.InvalidRequest, "the request names %s more than once", name)
	}
	all[name] = configValue{}
	return key, nil
}

// add checks that a key exists and that the value has its type.
func (all configValues) add(name string, text *string) error {
	key, err := all.reset(name)
	if err != nil {
		return err
	}
	if text == nil {
		return refusef(kerr.InvalidConfig, "%s has no value", name)
	}
	v := configValue{given: true, text: strings.TrimSpace(*text)}
	switch key.kind {
	case kmsg.ConfigTypeInt:
		v.number, err = strconv.ParseInt(v.text, 10, 32)
	case kmsg.ConfigTypeLong:
		v.number, err = strconv.ParseInt(v.text, 10, 64)
	case kmsg.ConfigTypeDouble:
		_, err = strconv.ParseFloat(v.text, 64)
	case kmsg.ConfigTypeBoolean:
		if !strings.EqualFold(v.text, "true") && !strings.EqualFold(v.text, "false") {
			err = strconv.ErrSyntax
		}
	}
	if err != nil {
		return refusef(kerr.InvalidConfig, "Invalid value %q for %s: expected the type %s", backend.Truncate(v.text, 100), name, key.kind)
	}
	all[name] = v
	return nil
}

// update applies the given keys, and leaves the others as they are.
func (t *topicSettings) update(values configValues) error {
	for _, key := range topicKeys {
		if v, ok := values[key.name]; ok {
			if err := key.set(t, v); err != nil {
				return refusef(kerr.InvalidConfig, "Invalid value %q for %s: %v. %s", backend.Truncate(v.text, 100), key.name, err, key.doc)
			}
		}
	}
	return nil
}

// replace applies the given keys, and resets all others.
func (t *topicSettings) replace(values configValues) error {
	all := make(configValues, len(topicKeys))
	for _, key := range topicKeys {
		all[key.name] = values[key.name]
	}
	return t.update(all)
}

// configEntry is one key of a topic or broker, as it is described to clients.
type configEntry struct {
	name, value, doc string
	kind             kmsg.ConfigType
	source           kmsg.ConfigSource
}

// describe returns every key. Those whose value is not the default count as set on the topic.
func (t *topicSettings) describe() []configEntry {
	entries := make([]configEntry, len(topicKeys))
	for i, key := range topicKeys {
		value, fallback := key.get(t)
		entries[i] = configEntry{name: key.name, value: value, doc: key.doc, kind: key.kind, source: kmsg.ConfigSourceDefaultConfig}
		if value != fallback {
			entries[i].source = kmsg.ConfigSourceDynamicTopicConfig
		}
	}
	return entries
}
