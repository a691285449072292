// Package fsm is the state machine of one partition: what every replica computes from the committed Raft commands.
//
// What a command means, and its bytes, are in package state. This package has the disk and the other replicas: it puts the records
// into the log (package seglog), by a link where the Raft log has them in a file that can be shared, keeps the checkpoint that survives a restart, and sends and takes the stream that brings up a
// replica that lags. It never reads a clock, never fsyncs while it applies commands and never keeps bytes of an entry it was
// given. It is the only writer of its directory:
//
//	checkpoint       what Open starts from; replaced whole, by rename
//	log.00000001     segments of one generation (package seglog); a received snapshot builds the next generation
//
// Invariants:
//
//	Inv1  An entry's effect is a function of the state and the entry's bytes and index: replicas that applied the same
//	      entries have the same state, results, batches and Hash.
//	Inv2  A batch enters the log only under the current leader epoch and only at its producer's next sequence.
//	Inv3  Offsets are dense: next grows by exactly the records of each appended batch.
//	Inv4  The checkpoint never says more than is durable in the log. Whatever the log holds beyond it is cut by Open and
//	      comes again from Raft.
//	Inv5  A segment is deleted only after the durable checkpoint says that it lies below the start, and no snapshot in
//	      progress still needs it.
//
//	Inv6  No damaged batch leaves the machine. What is damaged is repaired from another replica or refused (repairer).
//	Inv7  Open validates the whole directory before it changes anything in it.
//
// Dragonboat calls Open, Update, Sync, PrepareSnapshot, RecoverFromSnapshot and Close one at a time and SaveSnapshot
// beside them. Every other method may be called from any goroutine at any time, also before Open and after Close.
//
// Bounds: those of package state, and one stamping buffer per goroutine that applies, of the size of its greatest batch; of repairs
// see repairer. Damage that Open
// finds in the checkpoint or the last segment is a *seglog.CorruptionError with file and position; the replica must not run
// (Config.OnUnopened).
package fsm
