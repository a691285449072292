//go:build faults

package failpoint

// clockPoint is passed whenever the wall clock is read for a record or for retention.
const clockPoint = "clock"

// points are all that there are, in the order of a record's road; behind each stands what passes it.
var points = []string{
	// of a client's stream, in the goroutine that serves it
	"afterAcceptStream", // a stream
	"beforeDecode",      // a batch, before its layout and CRCs are checked
	"beforeDispatch",    // a batch, before the partition has it
	"beforeAckWrite",    // a write of acks
	"beforeDeliver",     // a read of the log for a consumer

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

	// of the file system: an operation on a path (storefs.Op)
	"fs.open", "fs.mkdir", "fs.remove", "fs.rename", "fs.link", "fs.readdir", "fs.stat", "fs.syncdir", "fs.read", "fs.write",
	"fs.truncate", "fs.sync", "fs.datasync", "fs.reserve", "fs.writeback", "fs.close",
	"fs.readall", "fs.replace", "fs.lock", "fs.space",

	clockPoint, // a look at the wall clock

	// of the planted bugs: a moment at which the promise would be broken
	"bug.ack-before-fsync", // the Raft log's fsync is left out: an ack says durable what a power cut takes
	"bug.skip-dedupe",      // a batch that is in the log already is appended again
	"bug.ack-before-apply", // a leader acknowledges what Raft has taken and not committed
	"bug.reuse-offset",     // a new epoch cuts the newest batch off and assigns its offsets again
	"bug.old-epoch-writes", // a command of a leader's epoch that is over is applied, and the producer's sequence is not moved by it
	"bug.zombie-writes",    // a producer's epoch that is over is let in
	"bug.lease-twice",      // messages are handed to two workers under one lease
	"bug.lost-attempts",    // the attempts at a message are forgotten when it is given back
	"bug.letters-again",    // a new leader sends dead letters and receipts under a new sequence that may have arrived

	"bug.ignore-conditions",  // a record is appended although its condition or lease fails
	"bug.stale-read",         // a leader answers reads and renewals without confirming that it still leads
	"bug.early-lease-expiry", // a lease expires while its client still relies on it

	"bug.stable-offset",   // the last stable offset is one too high
	"bug.late-commit",     // a commit is answered as successful although its transaction has been aborted
	"bug.forgotten-abort", // a partition does not record some aborted ranges

	"bug.send-before-save", // a QoS 2 message is sent before the session has saved its packet ID
	"bug.forgotten-ids",    // a resumed session forgets the QoS 2 messages that its client has not released
	"bug.unfenced-retain",  // a replaced connection can write retained messages
}
