package meta

import (
	"github.com/trunkline/trunkline/internal/engine/topicrules"
	"github.com/trunkline/trunkline/internal/kafkasettings"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// These are the numbers of fields that follow queue retention if a topic has, or a command alters, a setting of
// LevelSafeguards. Only commands have an assignment.
const (
	settingsFields   = 4
	assignmentFields = 1
)

func hasSettings(c wire.TopicConfig) bool {
	forKafka := c.LogCompaction || c.SegmentMillis != 0 || c.KafkaSettings != ""
	return forKafka || c.StrictPartitioning || hasDefaults(c)
}

func (c *command) setsSettings() bool {
	if c.create != nil {
		return hasSettings(c.create.Config) || c.create.Assignment != nil
	}
	r := c.alter
	if r == nil {
		return false
	}
	forKafka := r.LogCompaction != nil || r.SegmentMillis != nil || r.KafkaSettings != ""
	return forKafka || r.StrictPartitioning != nil || r.Assignment != nil
}

// encodeSettings writes queue retention and all fields after it.
func (c *command) encodeSettings(e *encoder) {
	if r := c.create; r != nil {
		e.bool(r.Config.QueueRetention)
		e.settings(r.Config)
		e.assignment(r.Assignment)
		if hasDefaults(r.Config) {
			e.defaults(r.Config)
		}
		return
	}
	e.optionalFlag(c.alter.QueueRetention)
	e.optionalFlag(c.alter.LogCompaction)
	e.optional(c.alter.SegmentMillis)
	e.str(c.alter.KafkaSettings)
	e.optionalFlag(c.alter.StrictPartitioning)
	e.assignment(c.alter.Assignment)
}

func (c *command) decodeSettings(d *decoder) {
	if r := c.create; r != nil {
		r.Config.QueueRetention = d.bool()
		d.settings(&r.Config)
		r.Assignment = d.assignment()
		return
	}
	r := c.alter
	r.QueueRetention, r.LogCompaction, r.SegmentMillis = d.optionalFlag(), d.optionalFlag(), d.optional()
	r.KafkaSettings, r.StrictPartitioning, r.Assignment = d.str(kafkasettings.MaxBytes), d.optionalFlag(), d.assignment()
}

func (e *encoder) settings(c wire.TopicConfig) {
	e.bool(c.LogCompaction)
	e.uint(c.SegmentMillis)
	e.str(c.KafkaSettings)
	e.bool(c.StrictPartitioning)
}

func (d *decoder) settings(c *wire.TopicConfig) {
	c.LogCompaction, c.SegmentMillis, c.KafkaSettings = d.bool(), d.uint(), d.str(kafkasettings.MaxBytes)
	c.StrictPartitioning = d.bool()
}

// assignment writes the brokers of each partition, or an empty array for nil.
func (e *encoder) assignment(a *wire.Assignment) {
	if a == nil {
		a = &wire.Assignment{}
	}
	e.array(len(a.Partitions))
	for _, brokers := range a.Partitions {
		e.brokers(brokers)
	}
}

func (d *decoder) assignment() *wire.Assignment {
	var a wire.Assignment
	for range d.array(protocol.MaxPartitions) {
		a.Partitions = append(a.Partitions, d.brokers())
	}
	if a.Partitions == nil {
		return nil
	}
	return &a
}

// roomForSettings refuses to let the Kafka settings of a topic grow by some bytes.
func (im *Image) roomForSettings(added int) *protocol.Error {
	if added > 0 && im.catalog.SettingsBytes+added > MaxAllSettingsBytes {
		return protocol.Errorf(protocol.CodeLimitExceeded, "the Kafka settings of all topics may have %d bytes together: reset some", MaxAllSettingsBytes)
	}
	return nil
}

// checkCompactable refuses to turn compaction on for a topic whose use rules that out. It precedes the proposal,
// because replicas do not interpret policies. A use that begins meanwhile fails as it does for any compacted topic.
func (im *Image) checkCompactable(r *wire.AlterTopic) error {
	t, ok := im.TopicNamed(r.Name)
	if !ok || t.Config.Compacted {
		return nil
	}
	if next, _ := topicrules.Alter(t.Config, r); !next.Compacted {
		return nil
	}
	if retained, ok := im.TopicNamed(t.Name + topicrules.RetainedSuffix); ok && retained.Config.Compacted {
		return topicrules.CannotCompact(t.Name, "that would hide its retained MQTT messages in "+retained.Name)
	}
	for _, source := range im.Topics() {
		for _, s := range im.subscriptions.Get(source.ID) {
			if source == t && s.Shared {
				return topicrules.CannotCompact(t.Name, "it has the shared subscription "+s.Name)
			}
			var p wire.Policy
			if s.Policy != "" && p.Decode([]byte(s.Policy)) != nil {
				continue
			}
			usesDefault := s.Shared && protocol.IsWorkQueue(s.Name) && p.DeadLetterTo == ""
			if p.DeadLetterTo == t.Name || usesDefault && protocol.DefaultDeadLetterTopic(source.Name) == t.Name {
				return topicrules.CannotCompact(t.Name, "a subscription sends its dead letters there")
			}
		}
	}
	return nil
}
