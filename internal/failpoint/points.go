//go:build faults

package failpoint

// clockPoint is passed whenever the wall clock is read for a record or for retention.
const clockPoint = "clock"

// points are all except the injected bugs, in the order of a record's road; behind each stands what passes it.
var points = []string{
	// of a client's stream, in the goroutine that serves it
	"afterAcceptStream", // a stream
	"beforeDecode",      // a batch, before its layout and CRCs are checked
	"beforeDispatch",    // a batch, before the partition has it
	"beforeAckWrite",    // a write of acks
	"beforeDeliver",     // a read of the log for a consumer
	"idleStreamEvicted", // an idle produce stream that gives way, in the goroutine of the new one

	// of a replica
	"replicaAsleep", // it has stopped, and its record is not written yet
	"replicaWoken",  // it has started again, and has no leader yet

	// of the leader
	"beforePropose",            // a proposal, before Raft has it
	"afterProposeBeforeCommit", // a proposal that Raft has, and whose result nobody waits for yet
	"midSnapshotSend",          // a piece of a snapshot stream after the state
	"afterRenameBeforeDirSync", // an atomic file, new under its name, which is not durable yet
	"afterBulkBeforeRound",     // large commands, durable in bulk files that no round names yet; on every replica, like all that follow
	"beforeJournalSync",        // a round of the Raft log, written and not synced
	"beforeApply",              // some committed entries
	"afterApplyBeforeAck",      // the same, applied
	"beforeSegWrite",           // a batch, before it is written to its segment
	"beforeSegSync",            // a segment, before its fsync
	"beforeRoll",               // a full segment, before it is sealed
	"beforeSnapshotInstall",    // a received snapshot, durable, before it replaces what there was

	// of moves of replicas, see packages mover and planner; match= names the kind of step
	"beforeMoveStep", // a step of a move, by the leader of the shard
	"afterMoveStep",  // the same, done
	"beforePlanStep", // an action of the planner, before the metadata is asked, by the leader of the metadata
	"afterPlanStep",  // the same, accepted

	// of transactions and their coordinator
	"beforeCoordinatorLoad",       // a coordinator of any kind that has fenced its predecessor
	"afterTransactionPrepare",     // a native transaction that its partitions have answered, before the decision
	"afterTransactionDecision",    // a durable decision that no partition has yet
	"afterTransactionMarker",      // a partition that has applied the decision, perhaps before the others
	"transactionTimedOut",         // an open transaction that its timer aborts
	"openTransactionInherited",    // an undecided transaction that a new coordinator finds
	"decidedTransactionInherited", // a decision that a new coordinator delivers
	"transactionFenced",           // an open transaction whose ID another producer takes
	"orphanTransactionAborted",    // a prepared part that its coordinator does not know

	// of a partition's leader
	"afterEpochClaim",     // a new epoch that is committed and not served yet
	"beforeBatchAnswer",   // a committed batch whose producer has no answer yet
	"duplicateBatch",      // the same, if it was in the log already
	"beforeCommandAnswer", // any other committed operation that has no answer yet
	"operationsRequeued",  // operations that are proposed again
	"midLeaderTransfer",   // a leader that falls silent for its successor
	"afterRetention",      // a start of the log that retention has moved
	"keysExpired",         // keys that a sweep has deleted

	// of storage and its recovery
	"afterSnapshotCheckpoint", // a received snapshot that counts, before the old log is removed
	"checkpointLoaded",        // a replica that starts from a checkpoint with records
	"tornJournalRound",        // a round of the Raft log that a power cut has left incomplete
	"raftLogTruncated",        // entries that replace those of a deposed leader
	"segmentTailCut",          // bytes beyond the checkpoint that a start removes
	"midSegmentSwap",          // a compacted segment that is renamed, before those that it replaces are removed
	"segmentSwapResumed",      // the same, found by a start
	"midReplicaDeletion",      // a replica that is marked as deleted, and still has its data

	// of work queues
	"jobLeaseExpired",       // a job whose worker has not answered
	"jobLeaseInherited",     // a leased job that a queue finds when it loads
	"jobAttemptsExhausted",  // a job that has failed for the last time
	"jobExpired",            // a waiting job whose time is over
	"jobRemovedByRetention", // an open job that retention ends
	"historyOnDisk",         // events of jobs or idempotency keys that have left memory
	"jobCancelled",          // a waiting job that a client cancels
	"jobRescheduled",        // a waiting job that gets another time
	"parkedKeyWoken",        // a parked key whose jobs may run again
	"beforeOutboxSend",      // a batch of dead letters or receipts that has its sequence
	"afterOutboxSend",       // the same, appended, before its jobs are settled
	"outboxBatchResumed",    // the same, found by a new leader or after a failure

	// of the leases of keys and locks
	"keyLeasesInherited", // leases that a new leader finds
	"keyLeaseExpired",    // a lease whose revocation is about to be proposed

	// of MQTT
	"sessionTakenOver",      // a connection that replaces another
	"beforeWillPublish",     // a will that is due
	"beforeSessionForward",  // wills or QoS 2 messages that the coordinator has stored
	"afterSessionForward",   // the same, appended, before the coordinator forgets them
	"beforeRetainedCopy",    // retained messages that are in their topic, and not in its bucket
	"afterRetainedCopy",     // the same, copied, before the progress is saved
	"beforeReleaseSave",     // a PUBREL whose packet ID the stored session still has
	"beforeDeliveryRelease", // a PUBREC that the stored session does not have yet
	"deliveryResent",        // an unacknowledged message that a resumed session sends again

	// of Kafka's consumer groups
	"afterGroupJoin",        // a generation that has no assignment yet
	"afterGroupAssignment",  // an assignment that the members do not have yet
	"groupMembersInherited", // members that a new coordinator finds
	"groupUpgraded",         // a classic group that changes to the consumer protocol

	// of the archive and the sites
	"beforeCutPublish",  // a cut whose objects are uploaded, before its manifest
	"afterCutPublish",   // the same, published
	"afterSiteSeal",     // a site that is sealed for a switch, before its last cut
	"midSiteActivation", // a promoted broker whose identity still says that it is a standby

	// of the file system: an operation on a path (storefs.Op)
	"fs.open", "fs.mkdir", "fs.remove", "fs.rename", "fs.link", "fs.readdir", "fs.stat", "fs.syncdir", "fs.read", "fs.write",
	"fs.truncate", "fs.sync", "fs.datasync", "fs.reserve", "fs.writeback", "fs.close",
	"fs.readall", "fs.replace", "fs.lock", "fs.space",

	clockPoint, // a look at the wall clock
}
