package meta

// queueRetentionFields is the number of fields that follow Kafka's settings if a topic has, or a command alters, queue
// retention.
const queueRetentionFields = 1

func (c *command) setsQueueRetention() bool {
	return c.create != nil && c.create.Config.QueueRetention || c.alter != nil && c.alter.QueueRetention != nil
}
