package meta

import (
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// queueRetentionFields is the number of fields that follow Kafka's settings if a topic has, or a command alters, queue
// retention.
const queueRetentionFields = 1

func (c *command) setsQueueRetention() bool {
	return c.create != nil && c.create.Config.QueueRetention || c.alter != nil && c.alter.QueueRetention != nil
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
