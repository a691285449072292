package kafkadiff

import "github.com/trunkline/trunkline/bench/differential"

// Permitted is the complete list, as in docs/kafka.md. No entry may change the results of an application.
var Permitted = differential.Permissions[observation]{
	{
		Name: "Identifiers", Judge: identifiers,
		Text: "The cluster ID is the cluster's name, a broker's rack is its zone, and leader epochs begin at 1. They come from " +
			"the native cluster, and clients only compare them. ListOffsets accepts an old epoch, because each wake of a " +
			"partition begins a new one.",
	},
	{
		Name: "Durability",
		Text: "Every write waits until a majority has fsynced it, whatever `acks` says, because partitions are replicated by " +
			"Raft. Two replicas therefore tolerate no failure, and the broker logs a warning if a topic asks for two.",
	},
	{
		Name: "Temporary errors",
		Text: "Without a majority, a write gets `NOT_LEADER_OR_FOLLOWER`, and every temporary failure of a group is " +
			"`NOT_COORDINATOR`, because all clients retry these. If a partition does not know a producer, a first sequence " +
			"other than 0 gets `NOT_ENOUGH_REPLICAS` once. The client then retries from its oldest batch, which cannot get " +
			"lost (KAFKA-15591).",
	},
	{
		Name: "Several faults", Judge: severalFaults,
		Text: "A batch with several faults may get the error of another one, because the checks run in another order. Both " +
			"systems refuse it.",
	},
	{
		Name: "Harmless requests", Judge: harmlessRequests,
		Text: "Some requests that Kafka refuses succeed, because nothing is at risk: a retry of a batch older than the last " +
			"five, a base offset other than 0, a first sequence other than 0 in a transaction, a batch that exceeds " +
			"max.message.bytes a little after the broker has compressed it, a member that replaces all its assignors with one " +
			"that the others support, and topic names that differ only in `.` and `_`.",
	},
	{
		Name: "Fencing", Judge: fencing,
		Text: "A fenced producer is always told so, and cannot abort its successor's transaction. After a timeout the error is " +
			"`INVALID_PRODUCER_EPOCH`. A producer then aborts, or is created again if its library takes the error for fatal. " +
			"Without KIP-890, a connection is closed if it sends EndTxn " +
			"or TxnOffsetCommit after the producer has used a newer one, so that a delayed request cannot end the next " +
			"transaction (KAFKA-17754).",
	},
	{
		Name: "Deleted topics", Judge: deletedTopics,
		Text: "An open transaction does not carry over to a new topic with the name of a deleted one, because it holds topics " +
			"by ID. The new topic gets no marker, and must be added again.",
	},
	{
		Name: "Later removal",
		Text: "A record can stay longer than in Kafka, which promises no time of removal either. Its age counts from the append, " +
			"so that a slow clock cannot delete it. A later timestamp counts instead if the topic was created through Kafka's " +
			"protocol or with `--partitioner murmur2`. Retention waits for open transactions. So does DeleteRecords on a topic " +
			"with a work queue, where it may time out.",
	},
	{
		Name: "Stored batches", Judge: storedBatches,
		Text: "Consumers may get the same records in other batches. Compacted and native records are not stored as Kafka's " +
			"batches, so they arrive uncompressed and without a producer ID, and report the topic's current timestamp type. A " +
			"batch that some clients could not decompress, such as LZ4 with linked blocks, is stored with gzip.",
	},
	{
		Name: "Fetching", Judge: deletedOpenRecords,
		Text: "A fetch session ends with its connection, and may report a new log start offset 30 s late. A follower serves " +
			"only consumers in its own zone. " +
			"OffsetForLeaderEpoch counts aborted and removed records after the end of an epoch as part of it, so that a " +
			"consumer that has passed them sees no truncation. A deleted record of an open transaction no longer holds back " +
			"the last stable offset.",
	},
	{
		Name: "Rebalances", Judge: rebalances,
		Text: "By default, a new group waits 250 ms for more members instead of 3 s, so that it starts sooner. A stable group " +
			"does not rebalance when its coordinator fails, because its members are replicated. OffsetDelete goes by " +
			"the subscriptions of the current members, not by those of the last generation.",
	},
	{
		Name: "Member epochs", Judge: repeatedStaticJoin,
		Text: "With KIP-848, a member whose partitions stay keeps its epoch, which saves writes. Epochs and generations " +
			"continue when an empty group changes its protocol. The assignors may choose other owners, and ignore racks. A " +
			"heartbeat to a group that is gone or classic gets `UNKNOWN_MEMBER_ID` instead of `GROUP_ID_NOT_FOUND`, so that " +
			"the member joins again. A static member may repeat its join, as it must after a lost answer. A group has no " +
			"timeouts of its own.",
	},
	{
		Name: "Settings", Judge: settingsAsStored,
		Text: "Broker configurations are read-only, because they come from a file. Topics are created on first use only with " +
			"`kafka.auto_create_topics`, and have 3 replicas by default, or one on each broker if there are fewer. " +
			"CreateTopics reports values as they are stored, such as 0.0 for 0.",
	},
	{
		Name: "Diagnostics", Judge: diagnostics,
		Text: "The ISR lists all replicas on live brokers, even those that lag. Log directory sizes exclude the Raft journal. " +
			"DescribeProducers shows a producer's last write by the broker's clock, and nothing of markers or coordinators. A " +
			"transactional ID without an open transaction may have another start time. Only tools read these.",
	},
	{
		Name: "Internal topics", Judge: internalTopics,
		Text: "`__consumer_offsets` and `__transaction_state` have Trunkline's own format and number of partitions, so tools " +
			"that parse them, such as Burrow, do not work. Only administrators can read them, and nobody can write or delete " +
			"them.",
	},
}
