// Package archive defines a cluster's continuous backup in an object store, and reads, extends, prunes and verifies it.
//
// The archive holds the committed commands of every Raft group, occasional snapshots of the groups (bases), and a log
// of cuts. This package interprets neither commands nor snapshots, so the tool can use it without linking a broker.
//
//	cuts/NNNNNNNN/NNNN             a [Cut]; the digits count down, so that a listing begins with the latest
//	commands/NNNNNNNN/NNNN-RANDOM  blocks of commands for the cut with that number
//	bases/NNNNNNNN/NNNN-RANDOM     blocks of bases whose upload began after the cut with that number
//	revocations/NNNNNNNN/NNNN-ID   the [Revocations] of the timeline that begins with that cut
//	keys/ID                        an empty object that says that the archive needs that key, once it has had several
//	idle                           a document that says until when nothing has changed since the latest cut
//	claim                          a document with which a starting cluster asks whether another one is writing
//	recreate                       the operator's permission to begin again in a location that has lost its archive
//
// Cuts and other documents have the following format, with big-endian integers:
//
//	"TLA" | u8 version | u32 CRC-32C of the name and of what follows | 8 bytes key ID | 8 random bytes | JSON in S2
//
// The other objects are concatenated blocks, whose places and checksums are in the [Ref] values that point to them. With
// a key, each block and each document's body is sealed with AES-256-GCM, under a key derived from the object's name.
//
// Invariants:
//
//	Inv1  A cut is created only if its name is free, so all parties agree on one log. That alone fences a former site.
//	Inv2  A cut is created after everything that it refers to. Only documents other than cuts are ever replaced.
//	Inv3  A group's commands continue where those of the previous cut ended, or at a base that the same cut brings.
//	Inv4  Nothing is deleted that a cut from the published Cut.Oldest on needs. A timeline's first cut is never deleted.
//	Inv5  No call returns bytes that fail their checksum. The error is an [*ObjectError], which names the object.
//	Inv6  [Archive.At] returns a cut only for a moment whose state it has, give or take the pause between two cuts.
//
// Bounds: a request to the store ends once it stops making progress. A call makes at most parallelism requests at a time.
package archive
