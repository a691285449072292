package protocol

// Problem is a kind of problem with a subscription or partition that a broker reports in its status. The values are
// part of the wire protocol.
type Problem string

const (
	// ProblemRecordsLost means that retention removed records that a subscription had not acknowledged.
	ProblemRecordsLost Problem = "records_lost"
	// ProblemReceiptsDropped means that receipts that publishers asked for are not sent.
	ProblemReceiptsDropped Problem = "receipts_dropped"
	// ProblemAlarmsSkipped means that the webhook rejected alarm events, which are not sent again.
	ProblemAlarmsSkipped Problem = "alarms_skipped"
	// ProblemNoWorkers means that a shared subscription has had ready messages and no workers for a long time.
	ProblemNoWorkers Problem = "no_workers"
	// ProblemPartitionFull means that a compacted partition has reached 90 % of its limit on bytes, keys or leases.
	ProblemPartitionFull Problem = "partition_full"
	// ProblemQueueFull means that a partition with queue retention has reached 90 % of its size limit, at which it
	// refuses publishes.
	ProblemQueueFull Problem = "queue_full"
	// ProblemUnclaimed means that queue retention keeps messages that no subscription will deliver, because each has
	// started after them or filters them out.
	ProblemUnclaimed Problem = "unclaimed_messages"
	// ProblemGroupStalled means that a Kafka consumer group has a member for a partition, and records to consume there,
	// but has not advanced its offset for a long time.
	ProblemGroupStalled Problem = "group_stalled"
	// ProblemGroupRebalancing means that a Kafka group has not been stable for a long time.
	ProblemGroupRebalancing Problem = "group_rebalancing"
	// ProblemMQTTMessagesDropped means that wills, or QoS 2 messages that a session had stored, could not be published.
	ProblemMQTTMessagesDropped Problem = "mqtt_messages_dropped"
	// ProblemMQTTRecordsMissed means that retention removed records before an MQTT session reached them.
	ProblemMQTTRecordsMissed Problem = "mqtt_records_missed"
)
