// Package fsm is the replicated state machine of one partition.
//
// Package state defines the commands. This package appends their records to the log (package seglog), or links them if
// the Raft log has them in a shareable file. It also keeps the checkpoint, and sends and receives the snapshots that
// bring a lagging replica up to date. Applying commands never reads a clock, never retains the bytes of an entry, and
// fsyncs only to begin a segment or a key index. The package is the only writer of its directory:
//
//	checkpoint       the state that Open starts from; replaced atomically by a rename
//	log.00000001     one generation of segments; a received snapshot builds the next generation
//	keys.00000001    the key index and the history of that generation, if it has them (package keystore)
//	queues.00000001  the indexes of its shared subscriptions, which can be rebuilt (package queueindex)
//	queues.00000001.filters  its filter index, which Open deletes (package keyscan)
//
// Invariants:
//
//	Inv1  An entry's effect depends only on the state and on the entry's bytes and index. Replicas that have applied
//	      the same entries have the same state, results, batches and Hash.
//	Inv2  A batch is appended only under the current leader epoch, and only at its producer's next sequence number.
//	Inv3  Offsets are dense: the next offset grows by exactly the number of records in each appended batch. Empty
//	      batches cover the gap of a forced timeline.
//	Inv4  The checkpoint covers only what is durable in the log. Open truncates the rest, and Raft replays it.
//	Inv5  A segment is deleted only when the durable checkpoint puts it below the start of the log, and no snapshot in
//	      progress needs it. Likewise, a record above the start is discarded only when that checkpoint has it removed.
//	Inv6  A damaged batch is never returned. It is repaired from another replica, or the read fails (see repairer).
//	Inv7  Open validates the whole directory before it changes anything.
//	Inv8  Open returns to the key index of exactly the checkpoint's Raft index. A damaged index is never repaired: the
//	      machine fails, and the replica is rebuilt from the others (Config.OnIndexFailed).
//	Inv9  CommittedBounds and ReadCommitted never cover a record of an open transaction, and never return an aborted
//	      one.
//
// Dragonboat calls Open, Update, Sync, PrepareSnapshot, RecoverFromSnapshot and Close one at a time, and SaveSnapshot
// concurrently with them. All other methods are safe to call at any time, even before Open and after Close.
//
// If Open finds damage in the checkpoint, the key index or the last segment, it returns a *seglog.CorruptionError with
// the file and position, and the replica must not run (Config.OnUnopened).
//
// Bounds: those of package state and of repairer apply. Each applying goroutine also keeps one buffer for stamping,
// which is as large as its largest batch.
package fsm
