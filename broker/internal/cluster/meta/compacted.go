package meta

import (
	"cmp"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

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

// compactionFields is the number of fields that follow the brokers to avoid if a command sets the compaction of a topic.
const compactionFields = 2

func (c *command) setsCompaction() bool {
	return c.create != nil && c.create.Config.Compacted ||
		c.alter != nil && (c.alter.CompactionLagMillis != nil || c.alter.TombstoneMillis != nil)
}

// compaction writes the settings of a compacted topic. Their presence marks the topic as compacted, unless the fields
// of kafkaConfig follow.
func (e *encoder) compaction(c wire.TopicConfig) {
	e.uint(c.CompactionLagMillis)
	e.uint(c.TombstoneMillis)
}

func (d *decoder) compaction(c *wire.TopicConfig) {
	c.Compacted, c.CompactionLagMillis, c.TombstoneMillis = true, d.uint(), d.uint()
}
