package kafkasettings

import (
	"errors"
	"fmt"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/trunkline/trunkline/protocol"
)

// The keys that have an effect.
const (
	CleanupPolicy        = "cleanup.policy"
	RetentionMillis      = "retention.ms"
	RetentionBytes       = "retention.bytes"
	SegmentBytes         = "segment.bytes"
	InternalSegmentBytes = "internal.segment.bytes"
	SegmentMillis        = "segment.ms"
	MinCompactionLag     = "min.compaction.lag.ms"
	MaxCompactionLag     = "max.compaction.lag.ms"
	DeleteRetention      = "delete.retention.ms"
	TimestampType        = "message.timestamp.type"
	TimestampBefore      = "message.timestamp.before.max.ms"
	TimestampAfter       = "message.timestamp.after.max.ms"
	TimestampDifference  = "message.timestamp.difference.max.ms"
	MaxMessageBytes      = "max.message.bytes"
	MaxDecompressedBytes = "max.decompressed.message.bytes"
	MinInSyncReplicas    = "min.insync.replicas"
	CompressionType      = "compression.type"
	remoteStorage        = "remote.storage.enable"
)

// Type is the type of a key's values, numbered as in Kafka's protocol.
type Type int8

// The types that keys of topics have.
const (
	Boolean Type = 1
	String  Type = 2
	Int     Type = 3
	Long    Type = 5
	Double  Type = 6
	List    Type = 7
)

// Key is one of Kafka's topic configuration keys.
type Key struct {
	Name    string
	Type    Type
	Default string
	// BrokerKey is the key of Kafka's broker configuration that holds the default, if there is one.
	BrokerKey string
	// Doc says what the key does here.
	Doc string
	// Hidden keys are described only if they are set. Kafka 4 hides them too, or has dropped them.
	Hidden bool

	parse func(string) (canonical string, err error)
}

const (
	maxLong  = "9223372036854775807"
	noEffect = "It has no effect. "
	flushed  = noEffect + "Every write is flushed before it is acknowledged."
	ownFiles = noEffect + "It tunes Kafka's files, which Trunkline does not have."
	noTiers  = noEffect + "There is no tiered storage."
	noLevels = noEffect + "Brokers compress at a fixed level."
	noMoves  = noEffect + "The brokers' own configuration limits the moves of replicas."
	format2  = noEffect + "Only version 2 of Kafka's record format is supported."
)

// Keys lists every key that is accepted, with the types, defaults and ranges of Kafka 4.
var Keys = []Key{
	{CleanupPolicy, List, "delete", "log.cleanup.policy", "Whether old records are deleted, compacted, or both.", false, policies},
	long(RetentionMillis, "604800000", -1, "log.retention.ms", "How long records are kept if the policy has delete; -1 keeps them for ever."),
	long(RetentionBytes, "-1", math.MinInt64, "log.retention.bytes", "The size of a partition above which the policy delete removes its oldest records."),
	integer(SegmentBytes, "1073741824", MinSegmentBytes, math.MaxInt32, "log.segment.bytes", "The size at which a segment is closed at the latest."),
	hidden(integer(InternalSegmentBytes, "", math.MinInt32, math.MaxInt32, "", "It replaces segment.bytes in tests, down to 64 KiB.")),
	long(SegmentMillis, "604800000", 1, "log.roll.ms", "The age at which a segment is closed although it is not full."),
	long(MinCompactionLag, "0", 0, "log.cleaner.min.compaction.lag.ms", "How long a record is safe from compaction."),
	long(MaxCompactionLag, maxLong, 1, "log.cleaner.max.compaction.lag.ms", "It shortens segment.ms in a compacted topic."),
	long(DeleteRetention, "86400000", 0, "log.cleaner.delete.retention.ms", "How long a compacted topic keeps tombstones."),
	choice(TimestampType, "log.message.timestamp.type", "Whether the producer or the broker sets timestamps.", "CreateTime", "LogAppendTime"),
	long(TimestampBefore, maxLong, 0, "log.message.timestamp.before.max.ms", "How far in the past a Kafka producer's timestamp may be."),
	long(TimestampAfter, "3600000", 0, "log.message.timestamp.after.max.ms", "How far in the future a Kafka producer's timestamp may be."),
	hidden(long(TimestampDifference, maxLong, 0, "", "It stands in for those of the two limits on timestamps that are not set.")),
	integer(MaxMessageBytes, "1048588", 0, math.MaxInt32, "message.max.bytes", "The largest batch from a Kafka producer, after compression."),
	integer(MaxDecompressedBytes, "2147483639", 1, math.MaxInt32-8, MaxDecompressedBytes, "The largest record in a compressed batch from a Kafka producer."),
	integer(MinInSyncReplicas, "1", 1, math.MaxInt32, MinInSyncReplicas,
		"How many replicas must be in sync for a write with acks=all. Every write also waits for a majority."),
	choice(CompressionType, CompressionType, "The codec in which batches from Kafka producers are stored.",
		"producer", "uncompressed", "gzip", "snappy", "lz4", "zstd"),

	{"compression.gzip.level", Int, "-1", "compression.gzip.level", noLevels, false, gzipLevel},
	integer("compression.lz4.level", "9", 1, 17, "compression.lz4.level", noLevels),
	integer("compression.zstd.level", "3", -131072, 22, "compression.zstd.level", noLevels),
	{"min.cleanable.dirty.ratio", Double, "0.5", "log.cleaner.min.cleanable.ratio", noEffect + "Compaction does not wait for a ratio.", false, ratio},
	flag("unclean.leader.election.enable", "unclean.leader.election.enable", noEffect+"Only a replica with all acknowledged records can lead."),
	long("flush.messages", maxLong, 1, "log.flush.interval.messages", flushed),
	long("flush.ms", maxLong, 0, "log.flush.interval.ms", flushed),
	long("segment.jitter.ms", "0", 0, "log.roll.jitter.ms", ownFiles),
	integer("segment.index.bytes", "10485760", 4, math.MaxInt32, "log.index.size.max.bytes", ownFiles),
	integer("index.interval.bytes", "4096", 0, math.MaxInt32, "log.index.interval.bytes", ownFiles),
	long("file.delete.delay.ms", "60000", 0, "log.segment.delete.delay.ms", ownFiles),
	flag("preallocate", "log.preallocate", ownFiles),
	{"leader.replication.throttled.replicas", List, "", "", noMoves, false, throttledReplicas},
	{"follower.replication.throttled.replicas", List, "", "", noMoves, false, throttledReplicas},
	flag(remoteStorage, "", "It must stay false, because there is no tiered storage."),
	long("local.retention.ms", "-2", -2, "log.local.retention.ms", noTiers),
	long("local.retention.bytes", "-2", -2, "log.local.retention.bytes", noTiers),
	long("remote.copy.lag.ms", "0", -1, "log.remote.copy.lag.ms", noTiers),
	long("remote.copy.lag.bytes", "-1", -1, "log.remote.copy.lag.bytes", noTiers),
	flag("remote.log.copy.disable", "", noTiers),
	flag("remote.log.delete.on.disable", "", noTiers),
	flag("errors.deadletterqueue.group.enable", "", noEffect+"There are no share groups."),
	hidden(flag("message.downconversion.enable", "", format2)),
	{"message.format.version", String, "", "", format2, true, formatVersion},
}

func long(name, fallback string, lowest int64, brokerKey, doc string) Key {
	return Key{Name: name, Type: Long, Default: fallback, BrokerKey: brokerKey, Doc: doc, parse: between(lowest, math.MaxInt64)}
}

func integer(name, fallback string, lowest, highest int64, brokerKey, doc string) Key {
	return Key{Name: name, Type: Int, Default: fallback, BrokerKey: brokerKey, Doc: doc, parse: between(lowest, highest)}
}

// choice is a key whose default is the first of its values.
func choice(name, brokerKey, doc string, values ...string) Key {
	return Key{Name: name, Type: String, Default: values[0], BrokerKey: brokerKey, Doc: doc, parse: oneOf(values...)}
}

func flag(name, brokerKey, doc string) Key {
	parse := func(text string) (string, error) { return oneOf("true", "false")(strings.ToLower(text)) }
	return Key{Name: name, Type: Boolean, Default: "false", BrokerKey: brokerKey, Doc: doc, parse: parse}
}

func hidden(k Key) Key {
	k.Hidden = true
	return k
}

func between(lowest, highest int64) func(string) (string, error) {
	return func(text string) (string, error) {
		n, err := strconv.ParseInt(text, 10, 64)
		if err != nil || n < lowest || n > highest {
			return "", fmt.Errorf("it must be a whole number from %d to %d", lowest, highest)
		}
		return strconv.FormatInt(n, 10), nil
	}
}

func oneOf(values ...string) func(string) (string, error) {
	return func(text string) (string, error) {
		if !slices.Contains(values, text) {
			return "", fmt.Errorf("it must be one of %s", strings.Join(values, ", "))
		}
		return text, nil
	}
}

func gzipLevel(text string) (string, error) {
	text, err := between(-1, 9)(text)
	if err != nil || text == "0" {
		return "", errors.New("it must be from 1 to 9, or -1")
	}
	return text, nil
}

// ratio formats its result as Java does, because that is what Kafka's clients read back.
func ratio(text string) (string, error) {
	f, err := strconv.ParseFloat(text, 64)
	switch {
	case err != nil || math.IsNaN(f) || f < 0 || f > 1:
		return "", errors.New("it must be a number from 0 to 1")
	case f == 0 || f == 1:
		return strconv.FormatFloat(f, 'f', 1, 64), nil
	case f >= 0.001:
		return strconv.FormatFloat(f, 'f', -1, 64), nil
	}
	digits, exponent, _ := strings.Cut(strconv.FormatFloat(f, 'e', -1, 64), "e-")
	if len(digits) == 1 {
		digits += ".0"
	}
	return digits + "E-" + strings.TrimLeft(exponent, "0"), nil
}

func splitList(text string) (items []string) {
	if text == "" {
		return nil
	}
	for item := range strings.SplitSeq(text, ",") {
		items = append(items, strings.TrimSpace(item))
	}
	return items
}

func policies(text string) (string, error) {
	var distinct []string
	for _, p := range splitList(text) {
		if _, err := oneOf("compact", "delete")(p); err != nil {
			return "", err
		}
		if !slices.Contains(distinct, p) {
			distinct = append(distinct, p)
		}
	}
	return strings.Join(distinct, ","), nil
}

var (
	replicaList   = regexp.MustCompile(`^(\*|(\d+:\d+)?(,(\d+:\d+)?)*)$`)
	versionNumber = regexp.MustCompile(`^\d[\w.-]{0,31}$`)
)

func throttledReplicas(text string) (string, error) {
	if text = strings.Join(splitList(text), ","); !replicaList.MatchString(text) {
		return "", errors.New("it must be * or a list of partition:broker")
	}
	return text, nil
}

func formatVersion(text string) (string, error) {
	if !versionNumber.MatchString(text) {
		return "", errors.New("it must be a version of Kafka")
	}
	return text, nil
}

func invalid(format string, args ...any) *protocol.Error {
	return protocol.Errorf(protocol.CodeInvalidConfig, format, args...)
}

// Find returns the key with a name.
func Find(name string) (*Key, *protocol.Error) {
	if i := slices.IndexFunc(Keys, func(k Key) bool { return k.Name == name }); i >= 0 {
		return &Keys[i], nil
	}
	return nil, invalid("Unknown topic config name: %.100q", name)
}

// Parse checks a value, and returns the form in which it is stored and read back. That has no white space.
func (k *Key) Parse(value string) (string, *protocol.Error) {
	canonical, err := k.parse(strings.TrimSpace(value))
	if err != nil {
		return "", invalid("Invalid value %.100q for configuration %s: %v", value, k.Name, err)
	}
	return canonical, nil
}
