// Package transaction coordinates transactions by two-phase commit. It knows neither a client protocol nor rights.
//
// Each transactional ID has one record in the transactions topic, and the leader of that record's partition is its
// coordinator. Package state describes the side of the participating partitions.
//
//	+-------+    +---------+ --> | PrepareCommit | --> | CompleteCommit |
//	| Empty | -> | Ongoing |       the decision        all partitions have applied it;
//	+-------+    +---------+ --> | PrepareAbort  | --> | CompleteAbort  |   the next transaction may begin
//
// A Kafka producer adds partitions while it writes to them, and then asks for the end (kafka.go). A native client sends
// a whole transaction in one request, and the coordinator prepares its partitions (native.go).
//
// A store is the coordinator's memory of one partition during one leadership. A call changes a record in memory, queues
// it (package coordinator), and answers once it is committed. A successor loads the records, finishes what was decided,
// aborts the native transactions that were being prepared, and restarts the timeouts of the others.
//
// Invariants:
//
//  1. A partition is in the committed record before it may begin the transaction, so it always learns the outcome.
//  2. A decision is committed before any partition or client learns of it, and never changes.
//  3. The next transaction of an ID begins only after all partitions have applied the previous outcome. A transaction
//     that its coordinator no longer has open can therefore be aborted wherever it is found.
//  4. A call that writes nothing confirms the leadership before it answers.
//  5. No lock is held while a call waits.
//  6. No transaction is committed by an identity from before a recovery with data loss (recovery.go).
//
// The bounds are in limits.go. An idle coordinator has one goroutine for each partition that it leads, and one timer for
// each ID.
package transaction
