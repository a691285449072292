// Package controller reconciles this broker's replicas with the metadata. It starts the replicas that are placed here,
// deletes those of deleted topics, applies configuration changes, and announces which partitions this broker leads. It
// owns the set of local replicas and the partitions directory:
//
//	<dir>/<shard>/identity   the partition that the directory belongs to (JSON); written before anything else
//	<dir>/<shard>/data/      the files of package fsm
//	<dir>/<shard>/asleep-1   the state in which the replica last went to sleep (sleep_record.go)
//	<dir>/<shard>.deleted    marks a removal that must be finished
//	<dir>/quarantine/        old directories of re-created replicas; managed by package recovery
//
// The reconciling goroutine owns the slots, one per local shard, and runs at most Parallel start jobs and
// removeParallel removal jobs. Other goroutines broadcast leaderships immediately and every RefreshEvery (announce),
// look for damage (scrubber), return leadership to the preferred brokers that Config.Steady names (prefer), and track
// what Health reports (follow). All end with Close. Damaged replicas fetch data from their peers through this package
// (fetcher, AnswerFetch), and a leader uses it to check a new replica before that replica may vote (VerifyReplica).
//
// # Sleep
//
// A partition that nobody uses sleeps: its replicas are stopped, and only a small record of each is in memory. The leader
// decides, and its followers stop after it (sleep.go). A request, a Raft message or an alarm wakes a replica, which wakes
// the others (wake.go). Each replica has its own alarm for retention and expiry, so they outlive any one broker. Clients
// are sent to the first voter that is fit, which stands for election at once (route.go).
//
// Invariants:
//
//	Inv1  At most one job works on a shard at a time.
//	Inv2  A replica whose Raft log is here starts from any image that places it here under its ID. A new replica starts
//	      only from an image that is known to be current, because an image replayed from an old log may show deleted
//	      topics and moved replicas, which must not come back empty.
//	Inv3  Data is removed only if its shard was once assigned (it is below Image.NextShard) and a current image does not
//	      place it here under the local replica's ID. Shard and replica IDs are never reused, so that decision is final.
//	      Removal waits while the replicas of the partition or of the metadata differ (Config.Diverged).
//	Inv4  A removal writes its marker first and deletes it last, so it can be finished after a crash.
//	Inv5  A replica never starts on a directory that it did not write (BrokenError). If its files cannot be trusted, it
//	      stays stopped and unchanged (Faults) until Recreate or Resume is called or its partition is deleted.
//	Inv6  A sleeping replica has applied its whole log, and has no open job, lease or transaction.
//
// Bounds: a failed start is retried with a delay that doubles from retryMin to retryMax. At most maxFetches repair
// requests run at a time, and the rest wait. Snapshots for moves that are not repairs share Config.MoveRate.
package controller
