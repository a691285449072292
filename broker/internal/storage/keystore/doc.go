// Package keystore keeps the key index of one replica on disk, in a Pebble database. Package keyindex defines the rows.
//
// A commit goes to a table in memory, which readers see above the database. Pebble gets the table's rows at a
// checkpoint, before a reclaim, or when the table is full.
//
// The Raft log is the only write-ahead log. A replay must start from exactly the state of a checkpoint, because
// conditions would otherwise be decided differently. Pebble therefore keeps its manifest in memory, and only its
// immutable data files go to the directory. [Store.Checkpoint] saves a copy of the manifest, and the files that the copy
// names are kept until the next checkpoint has replaced it. Pebble treats a failed manifest write as fatal, so this also
// keeps disk errors from ending the process inside the library.
//
//	000012.sst      a table
//	000013.blob     values of at least separateBytes, which are rewritten only to reclaim space
//	manifest.4711   the checkpoint at Raft index 4711 (see manifest)
//
// Invariants:
//
//  1. A data file is durable before a checkpoint names it, and is not removed while a checkpoint that is in use does.
//  2. The first failure to write, and the first damage found, are final: every later call returns that error. Damage
//     wraps keyindex.ErrDamaged.
//  3. No call waits for a flush or compaction after a failure.
//  4. A bucket's deleted values leave all files with the next erasure (see eraser) and the checkpoint that follows it.
//
// Bounds: all stores of a broker share one cache, Options.OpenFiles files, and maxCompactions compactions that write
// compactionBytesPerSecond. A store has a table of up to maxWriteBackBytes and two memtables of up to
// Shared.memTableBytes, and commits wait when slow flushes let the memtables reach maxBufferedBytes. A store that is
// not in use closes its database, and then has no memtable, open file or goroutine.
package keystore
