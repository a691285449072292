package topicrules

import (
	"cmp"
	"math"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

const (
	// MinSegmentBytes and MaxSegmentBytes bound a topic's segment size when one is set.
	MinSegmentBytes = 64 << 10
	MaxSegmentBytes = 1 << 30
	// MaxRetentionMillis bounds a retention time (about 100 years) so that arithmetic on it cannot overflow.
	MaxRetentionMillis = 100 * 365 * 24 * 3600 * 1000
	// MaxRetentionBytes bounds a retention size for the same reason.
	MaxRetentionBytes = 1 << 60
)

// CheckName checks the name of a topic, a producer or an identity.
func CheckName(what, name string) *protocol.Error {
	if protocol.ValidName(name) {
		return nil
	}
	shown := name
	if len(shown) > 64 {
		shown = shown[:64] + "..."
	}
	return protocol.Errorf(protocol.CodeInvalidName,
		"%s name %q: a name has 1 to %d letters, digits, '.', '_' or '-', and is neither \".\" nor \"..\"",
		what, shown, protocol.MaxNameBytes)
}

func checkPartitions(n uint32) *protocol.Error {
	if n >= 1 && n <= protocol.MaxPartitions {
		return nil
	}
	return protocol.Errorf(protocol.CodeInvalidConfig, "partitions is %d: a topic has 1 to %d", n, protocol.MaxPartitions)
}

// CheckCreate checks a request to create a topic.
func CheckCreate(r *wire.CreateTopic) *protocol.Error {
	if err := CheckName("topic", r.Name); err != nil {
		return err
	}
	if err := checkPartitions(r.Partitions); err != nil {
		return err
	}
	if err := checkReplicas(r.Replicas); err != nil {
		return err
	}
	return checkConfig(r.Config)
}

func checkReplicas(n uint32) *protocol.Error {
	if n >= 1 && n <= protocol.MaxReplicas {
		return nil
	}
	return protocol.Errorf(protocol.CodeInvalidConfig,
		"replicas is %d: a partition has 1 to %d (3 survives the loss of one broker)", n, protocol.MaxReplicas)
}

func checkConfig(c wire.TopicConfig) *protocol.Error {
	if c.RetentionMillis > MaxRetentionMillis {
		return protocol.Errorf(protocol.CodeInvalidConfig,
			"retention time is %d ms: at most %d, or 0 to keep records for ever", c.RetentionMillis, uint64(MaxRetentionMillis))
	}
	if c.RetentionBytes > MaxRetentionBytes {
		return protocol.Errorf(protocol.CodeInvalidConfig,
			"retention size is %d bytes: at most %d, or 0 for no limit", c.RetentionBytes, uint64(MaxRetentionBytes))
	}
	if s := c.SegmentBytes; s != 0 && (s < MinSegmentBytes || s > MaxSegmentBytes) {
		return protocol.Errorf(protocol.CodeInvalidConfig,
			"segment size is %d bytes: %d to %d, or 0 for the broker's default", s, MinSegmentBytes, MaxSegmentBytes)
	}
	if err := checkKafkaSettings(c); err != nil {
		return err
	}
	return cmp.Or(checkQueueRetention(c), checkCompaction(c))
}

// CheckAlter checks what does not depend on the existing topic. [Alter] and [CheckResize] check the rest.
func CheckAlter(r *wire.AlterTopic) *protocol.Error {
	if err := CheckName("topic", r.Name); err != nil {
		return err
	}
	if r.Partitions != nil {
		if err := checkPartitions(*r.Partitions); err != nil {
			return err
		}
	}
	if r.Replicas != nil {
		if err := checkReplicas(*r.Replicas); err != nil {
			return err
		}
	}
	c := altered(wire.TopicConfig{}, r)
	c.Compacted = !c.QueueRetention // the kind of the topic is checked when the command is applied
	return checkConfig(c)
}

// Alter returns the settings that a topic with c has after r, or why it cannot have them.
func Alter(c wire.TopicConfig, r *wire.AlterTopic) (wire.TopicConfig, *protocol.Error) {
	c = WithDefaults(altered(c, r))
	return c, checkConfig(c)
}

// altered returns c with the fields that r sets.
func altered(c wire.TopicConfig, r *wire.AlterTopic) wire.TopicConfig {
	for _, f := range []struct {
		to   *uint64
		from *uint64
	}{
		{&c.RetentionMillis, r.RetentionMillis},
		{&c.RetentionBytes, r.RetentionBytes},
		{&c.SegmentBytes, r.SegmentBytes},
		{&c.CompactionLagMillis, r.CompactionLagMillis},
		{&c.TombstoneMillis, r.TombstoneMillis},
		{&c.MaxKafkaBatchBytes, r.MaxKafkaBatchBytes},
	} {
		if f.from != nil {
			*f.to = *f.from
		}
	}
	if r.LogAppendTime != nil {
		c.LogAppendTime = *r.LogAppendTime
	}
	if r.QueueRetention != nil {
		if c.QueueRetention = *r.QueueRetention; c.QueueRetention && r.RetentionMillis == nil {
			c.RetentionMillis = 0
		}
	}
	return c
}

// CheckDelete checks a request to delete a topic.
func CheckDelete(r *wire.DeleteTopic) *protocol.Error {
	if r.Name == "" && r.ID != 0 {
		return nil
	}
	return CheckName("topic", r.Name)
}

// The defaults of a compacted topic. The state machine fills them in, so they cannot change without a new level. The
// segments are small because a superseded record stays on disk until its whole segment is deleted.
const (
	defaultCompactionLagMillis = 60_000
	defaultTombstoneMillis     = 24 * 3_600_000
	defaultCompactedSegment    = 16 << 20
)

// WithDefaults returns the settings that a topic gets if c is requested.
func WithDefaults(c wire.TopicConfig) wire.TopicConfig {
	if c.Compacted {
		c.CompactionLagMillis = cmp.Or(c.CompactionLagMillis, defaultCompactionLagMillis)
		c.TombstoneMillis = cmp.Or(c.TombstoneMillis, defaultTombstoneMillis)
		c.SegmentBytes = cmp.Or(c.SegmentBytes, defaultCompactedSegment)
	}
	return c
}

func checkCompaction(c wire.TopicConfig) *protocol.Error {
	switch longest := max(c.CompactionLagMillis, c.TombstoneMillis); {
	case longest > 0 && !c.Compacted:
		return protocol.Errorf(protocol.CodeInvalidConfig,
			"only a compacted topic has a compaction lag and a tombstone retention, and a topic can be made compacted only when it is created")
	case longest > MaxRetentionMillis:
		return protocol.Errorf(protocol.CodeInvalidConfig,
			"the compaction lag or tombstone retention is %d ms: at most %d, or 0 for the default", longest, uint64(MaxRetentionMillis))
	}
	return nil
}

func checkKafkaSettings(c wire.TopicConfig) *protocol.Error {
	switch {
	case !c.Partitioner.Known():
		return protocol.Errorf(protocol.CodeInvalidConfig, "there is no partitioner %d: use %s (0) or %s (1)",
			uint8(c.Partitioner), protocol.PartitionerFNV1a, protocol.PartitionerMurmur2)
	case c.MaxKafkaBatchBytes > math.MaxInt32:
		return protocol.Errorf(protocol.CodeInvalidConfig,
			"the limit on Kafka batches is %d bytes: at most %d, or 0 for the broker's limits", c.MaxKafkaBatchBytes, math.MaxInt32)
	}
	return nil
}

func checkQueueRetention(c wire.TopicConfig) *protocol.Error {
	switch {
	case c.QueueRetention && c.Compacted:
		return protocol.Errorf(protocol.CodeInvalidConfig, "a compacted topic cannot have queue retention")
	case c.QueueRetention && c.RetentionMillis > 0:
		return protocol.Errorf(protocol.CodeInvalidConfig, "a topic with queue retention keeps records whatever their age, so it cannot "+
			"have a retention time: let the messages expire instead, or turn queue retention off")
	}
	return nil
}

// CheckResize checks a change of the number of partitions of a topic.
func CheckResize(topic string, c wire.TopicConfig, from, to int) *protocol.Error {
	if to < from {
		return protocol.Errorf(protocol.CodeInvalidConfig,
			"topic %q has %d partitions and cannot have fewer: records would be lost; asked for %d",
			topic, from, to)
	}
	if to > from && c.Compacted {
		return protocol.Errorf(protocol.CodeInvalidConfig,
			"topic %q is compacted and cannot get more partitions: keys would map to partitions that do not hold their values", topic)
	}
	return nil
}
