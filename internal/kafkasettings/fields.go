package kafkasettings

import (
	"cmp"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/trunkline/trunkline/protocol/wire"
)

// The bounds of a topic's fields. Kafka's ranges are wider, so a value beyond them is stored as it is, and takes effect
// as the nearest value or as no limit.
const (
	MinSegmentBytes = 64 << 10
	MaxSegmentBytes = 1 << 30
	MaxMillis       = 100 * 365 * 24 * 3600 * 1000
	MaxLimitBytes   = 1 << 60
)

// The defaults of fields. Those of a bucket differ from Kafka's: its segments are small, because a superseded record
// stays on disk until its whole segment is deleted.
const (
	DefaultRetentionMillis = 7 * 24 * 3_600_000
	DefaultTombstoneMillis = 24 * 3_600_000
	BucketLagMillis        = 60_000
	BucketSegmentBytes     = 16 << 20
)

// Values maps the keys that are set on a topic to their canonical values.
type Values map[string]string

func parse(stored string) Values {
	v := Values{}
	for pair := range strings.FieldsSeq(stored) {
		name, value, _ := strings.Cut(pair, "=")
		v[name] = value
	}
	return v
}

// String returns the form in which the values are stored.
func (v Values) String() string {
	pairs := make([]string, 0, len(v))
	for _, name := range slices.Sorted(maps.Keys(v)) {
		pairs = append(pairs, name+"="+v[name])
	}
	return strings.Join(pairs, " ")
}

// number returns the value of a key whose type is an integer, or fallback if it is not set.
func (v Values) number(name string, fallback int64) int64 {
	if n, err := strconv.ParseInt(v[name], 10, 64); err == nil {
		return n
	}
	return fallback
}

// bounded returns a value within the range of its field, or 0 if it is not set.
func (v Values) bounded(name string, lowest, highest int64) uint64 {
	if _, set := v[name]; !set {
		return 0
	}
	return uint64(min(max(v.number(name, 0), lowest), highest))
}

// limit returns a limit whose absence is negative or huge in Kafka, and 0 here.
func (v Values) limit(name string, fallback, highest int64) uint64 {
	if n := v.number(name, fallback); n >= 0 && n <= highest {
		return uint64(max(n, 1))
	}
	return 0
}

// Compacts reports whether cleanup.policy has compact.
func (v Values) Compacts() bool { return strings.Contains(v[CleanupPolicy], "compact") }

// Deletes reports whether cleanup.policy has delete.
func (v Values) Deletes() bool {
	policy, set := v[CleanupPolicy]
	return !set || strings.Contains(policy, "delete")
}

// IsBucket reports whether a topic is compacted by the native rules instead of Kafka's.
func IsBucket(c wire.TopicConfig) bool { return c.Compacted && !c.LogCompaction }

// evictsBySize reports whether RetentionBytes means retention.bytes. Otherwise it is the size at which writes are refused.
func evictsBySize(c wire.TopicConfig) bool { return !IsBucket(c) && !c.QueueRetention }

// DefaultOf returns the value that applies to a topic while a key is not set.
func DefaultOf(c wire.TopicConfig, k *Key) string {
	switch {
	case c.QueueRetention && k.Name == RetentionMillis:
		return "-1"
	case IsBucket(c) && k.Name == MinCompactionLag:
		return decimal(BucketLagMillis)
	case IsBucket(c) && k.Name == SegmentBytes:
		return decimal(BucketSegmentBytes)
	}
	return k.Default
}

// derive returns c with the fields that follow from v. A bucket stays one, and so does a queue.
func derive(c wire.TopicConfig, v Values) wire.TopicConfig {
	if !IsBucket(c) {
		c.Compacted, c.LogCompaction = v.Compacts(), v.Compacts()
	}
	c.RetentionMillis, c.CompactionLagMillis, c.TombstoneMillis = 0, 0, 0
	if v.Deletes() && !c.QueueRetention {
		c.RetentionMillis = v.limit(RetentionMillis, DefaultRetentionMillis, MaxMillis)
	}
	if evictsBySize(c) {
		if c.RetentionBytes = 0; v.Deletes() {
			c.RetentionBytes = v.limit(RetentionBytes, -1, MaxLimitBytes)
		}
	}
	c.SegmentBytes = cmp.Or(v.bounded(InternalSegmentBytes, MinSegmentBytes, MaxSegmentBytes), v.bounded(SegmentBytes, MinSegmentBytes, MaxSegmentBytes))
	c.SegmentMillis = v.bounded(SegmentMillis, 1, MaxMillis)
	if lag := v.bounded(MaxCompactionLag, 1, MaxMillis); c.LogCompaction && lag > 0 && lag < cmp.Or(c.SegmentMillis, defaultSegmentMillis) {
		c.SegmentMillis = lag
	}
	if c.Compacted {
		c.CompactionLagMillis = v.bounded(MinCompactionLag, 0, MaxMillis)
		c.TombstoneMillis = v.bounded(DeleteRetention, 1, MaxMillis)
	}
	c.LogAppendTime = v[TimestampType] == "LogAppendTime"
	c.MaxKafkaBatchBytes = v.bounded(MaxMessageBytes, 1, MaxLimitBytes)
	return WithDefaults(c)
}

const defaultSegmentMillis = 7 * 24 * 3_600_000

// WithDefaults fills in the fields of a compacted topic for which 0 asks for a default.
func WithDefaults(c wire.TopicConfig) wire.TopicConfig {
	if c.Compacted {
		c.TombstoneMillis = cmp.Or(c.TombstoneMillis, DefaultTombstoneMillis)
	}
	if IsBucket(c) {
		c.CompactionLagMillis = cmp.Or(c.CompactionLagMillis, BucketLagMillis)
		c.SegmentBytes = cmp.Or(c.SegmentBytes, BucketSegmentBytes)
	}
	return c
}

func decimal(n uint64) string { return strconv.FormatUint(n, 10) }

func limitText(n uint64) string {
	if n == 0 {
		return "-1"
	}
	return decimal(n)
}

// implications gives, for each field besides those of the policy, the value of its key that leads to it.
var implications = []struct {
	key      string
	override string // another key that can decide the field
	value    func(wire.TopicConfig) string
}{
	{RetentionMillis, "", func(c wire.TopicConfig) string { return limitText(c.RetentionMillis) }},
	{RetentionBytes, "", func(c wire.TopicConfig) string { return limitText(c.RetentionBytes) }},
	{SegmentBytes, InternalSegmentBytes, func(c wire.TopicConfig) string { return decimal(c.SegmentBytes) }},
	{MinCompactionLag, "", func(c wire.TopicConfig) string { return decimal(c.CompactionLagMillis) }},
	{SegmentMillis, MaxCompactionLag, func(c wire.TopicConfig) string { return decimal(c.SegmentMillis) }},
	{DeleteRetention, "", func(c wire.TopicConfig) string { return decimal(c.TombstoneMillis) }},
	{MaxMessageBytes, "", func(c wire.TopicConfig) string { return decimal(c.MaxKafkaBatchBytes) }},
	{TimestampType, "", func(c wire.TopicConfig) string {
		if c.LogAppendTime {
			return "LogAppendTime"
		}
		return "CreateTime"
	}},
}

// Of returns the keys that count as set on a topic: those that are stored and agree with its fields, and those without
// which its fields would be different.
func Of(c wire.TopicConfig) Values {
	v := parse(c.KafkaSettings)
	if expires := c.RetentionMillis > 0 || c.RetentionBytes > 0 && evictsBySize(c); v.Compacts() != c.Compacted || expires && !v.Deletes() {
		switch delete(v, CleanupPolicy); {
		case c.Compacted && expires:
			v[CleanupPolicy] = "compact,delete"
		case c.Compacted:
			v[CleanupPolicy] = "compact"
		}
	}
	for _, i := range implications {
		v.dropContradictions(c) // the previous implication may have caused one
		want := i.value(c)
		agrees := func() bool { return i.value(derive(c, v)) == want }
		if agrees() {
			continue
		}
		if v[i.key] = want; want == "0" || !agrees() {
			delete(v, i.override)
		}
		if delete(v, i.key); !agrees() {
			v[i.key] = want
		}
	}
	return v
}

// dropContradictions removes the keys that a change of the topic's fields has made impossible.
func (v Values) dropContradictions(c wire.TopicConfig) {
	for name, err := v.contradiction(c); err != nil; name, err = v.contradiction(c) {
		delete(v, name)
	}
}

// Reconcile returns c without the stored keys that disagree with its fields.
func Reconcile(c wire.TopicConfig) wire.TopicConfig {
	if c.KafkaSettings == "" {
		return c
	}
	stored, valid := parse(c.KafkaSettings), Of(c)
	maps.DeleteFunc(stored, func(name, value string) bool {
		now, set := valid[name]
		return !set || now != value
	})
	c.KafkaSettings = stored.String()
	return c
}
