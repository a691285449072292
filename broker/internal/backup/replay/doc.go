// Package replay builds one broker's replicas from an archive, without Raft. A restore calls [Replayer.Advance] once,
// and a standby calls it for every cut.
//
// Advance replays the metadata first, which says what the broker holds. Each group then continues from its files if
// they are on the history of the cut, and otherwise from its latest base. The files below DATA_DIR are:
//
//	partitions/SHARD/data/            those of package fsm
//	partitions/SHARD/identity         marks a directory that a primary has written, until Advance has accepted it
//	partitions/replay.checkpoint      the metadata, and what is known about each partition besides its own checkpoint
//	partitions/unreplicated/N/SHARD/  a former primary's directory that went beyond the fork, with a [Fork] in fork.json
//	raft/unreplicated/N/              that primary's journal
//
// A Raft index shows whether a state is on a cut's history. Within a timeline, an index has only one committed command.
// Each timeline begins above all earlier indexes, and its first cut says where its parent ended.
//
// Invariants:
//
//	Inv1  When Advance succeeds, each group has applied exactly the commands that lead to the cut.
//	Inv2  A state whose hash differs from the source's is discarded. It is restored once more from its base, and if it
//	      differs again, Advance fails with ErrDiverged.
//	Inv3  A former primary's directory is neither opened nor deleted unless it is on the history, with its journal.
//	      It is also deleted if the archive has all of it in a period that was abandoned, and found intact then.
//	Inv4  Progress needs no file but each partition's checkpoint, so a crash at any moment only repeats some work.
//	Inv5  A state that is merely too old to continue stays until its base has been loaded, if the disk has room for both.
//	Inv6  The metadata enters a timeline together with that timeline's [archive.Revocations], or not at all.
//
// Bounds: at most Config.Limit partitions are open, and the others are parked on the disk (parking.go).
// Commands take base.ReadAheadBytes of memory and bases take maxLoadBytes, however large the archive is. A crash
// repeats the bases that were being loaded, and checkpointBytes or checkpointEvery of each partition's commands.
package replay
