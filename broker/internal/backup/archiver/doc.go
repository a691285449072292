// Package archiver writes a running cluster into its archive.
//
// The leader of the metadata is the coordinator. It runs a round every second:
//
//	poll     It asks all brokers where their Raft logs end. If the archive has all of that, the round is over.
//	hold     The quickest brokers that give every group a majority stop their logs, and report again (raftnode.Ledger).
//	release  The coordinator reads its own logs, and lets the others continue. An expired hold voids that broker's report.
//	upload   For each changed group, one replica uploads the commands up to the highest position, once that is committed.
//	publish  The coordinator appends the cut.
//
// All valid reports describe one moment. Every entry that was applied before it is in the log of a reporting voter, and
// no reported entry was proposed after it. A cut therefore contains the causes of everything that it contains. This
// holds for the metadata too, so the image at the metadata's position names the cut's groups and their voters.
//
// Uploads outlive a failed round (draft.go). If no replica can continue a group's commands, cuts wait for a new base of
// that group (bases.go). Every broker asks the coordinator for its progress, from which it learns which entries it may
// drop, how far it is ahead of the archive, and how long it may serve (progress.go). A
// group whose objects the store has lost gets a new base (repair.go). Cuts continue without an unavailable
// partition (exclusion.go), and say which moments they do not cover (moments.go).
//
// Invariants:
//
//	Inv1  Positions are taken after the previous cut was read, so a deposed coordinator can only cause a conflict.
//	Inv2  Nothing is written to an archive whose latest timeline is not that of the metadata.
//	Inv3  Raft waits only for a hold, at most maxHold, and never for the store. Only a base wakes a partition.
//	Inv4  Cut.Uploading protects everything that was uploaded but is not published yet.
//	Inv5  A cluster continues no archive that a running cluster writes (claim.go), or that is ahead of it at its start.
//	Inv6  A location that has held the archive and is empty gets no cut and gives no lease, until the operator allows it.
//
// Bounds: a broker runs one upload of commands and maxBases uploads of bases, each with one archive.Writer. It retains
// at most Config.BufferBytes of Raft log. The coordinator keeps a position for each replica, and maxDraftBlocks
// references while cuts are blocked.
package archiver
