// Package seglog stores one partition's record batches in append-only segment files.
//
// It stores and returns whole batches in their wire format (protocol/batch). It decodes only partly removed ones,
// and uses neither Raft, the network nor a clock. The number in a file name is the offset of the segment's first record:
//
//	00000000000000000000.log   sealed     batch | batch | ... | batch        no header, padding or trailer
//	00000000000000000000.idx   sealed     entry | entry | ...
//	00000000000000052107.log   active     batch | batch | ... (torn tail)    receives the appends
//	00000000000000052107.idx   active     entry | ...                        the newest entries are still in memory
//	00000000000000052107.tix   either     block | block | ...                the newest blocks are still in memory
//	00000000000000052107.ref   either     ref | ref | ...                    exists only if batches are linked
//	00000000000000052107.0.bulk           a hard link to a file of the Raft log; numbered from 0
//	dropped.tix                           block | block | ...                those of compacted segments
//
// The index has an entry for the segment's first batch, and for each first batch that is at least
// Options.IndexEveryBytes after the previous entry. An entry is 24 bytes, big-endian. A different layout would need a
// new file extension.
//
//	+--------+-----------------------------------------------+
//	|  0  u64| offset of the batch's first record             |
//	|  8  i64| append time of the batch, Unix milliseconds   |
//	| 16  u32| position of the batch in the .log file        |
//	| 20  u32| CRC32C over [0:20)                            |
//	+--------+-----------------------------------------------+
//
// A [TimeBlock] has the greatest timestamp of the records in about 1 MiB of batches, so that a search by these
// timestamps reads one block. The blocks of a file may be in any order, overlap, and leave gaps:
//
//	+--------+-----------------------------------------------+
//	|  0  u64| first offset                                  |
//	|  8  u64| offset after the last                         |
//	| 16  i64| greatest timestamp, Unix milliseconds         |
//	| 24  u32| size of the batches                           |
//	| 28  u32| CRC32C over [0:28)                            |
//	+--------+-----------------------------------------------+
//
// [Log.Link] adds a batch that the Raft log already has in a bulk file. The batch leaves a hole in the .log file, so
// positions, sizes and the index are the same as without links. A 64-byte ref locates its bytes:
//
//	+--------+-----------------------------------------------+
//	|  0  u32| position of the batch in the .log file        |
//	|  4  u32| its length                                    |
//	|  8  u64| its position in the linked file               |
//	| 16  u32| number of the linked file | u32 0             |
//	| 24     | its first 36 bytes, which are unstamped there |
//	| 60  u32| CRC32C over [0:60)                            |
//	+--------+-----------------------------------------------+
//
// The file system counts a file's links, so neither the Raft log nor a segment needs to know who else uses it.
//
// The owner may remove records anywhere in the log ([Log.SetRemoved]). [Log.Clean] frees their space as Kafka's log
// cleaner does. It copies the batches of adjacent sealed segments to rewrite.tmp. A partly removed batch becomes a sparse
// one with the same offsets ([Log.EnableFiltering]), and a run of wholly removed ones becomes one empty batch.
// Renaming the file to BASE.NEXT.swap commits it. The old files are then
// deleted, and the new one becomes an ordinary segment. Replicas do this independently, so their segments may differ
// wherever offsets are removed. Repair therefore rewrites such a segment, and fetches only the batches that it must keep.
//
// Append times never decrease, so they stand still for a while after a leader's clock was ahead. During that time, the
// index has an entry for every batch, with the time of the leader's clock.
//
// Invariants:
//
//	Inv1  Offsets are dense: each batch starts where the previous batch or segment ended.
//	Inv2  A batch never spans segments, so whole files can be deleted.
//	Inv3  A sealed segment and its name are fsynced before the next segment is created, so only the last can be torn.
//	Inv4  Everything appended before a Sync survives a crash. Open fails unless the log reaches keepBelow.
//	Inv5  The index is only a hint. An entry is used only if its CRC matches and its batch has the same offset. A
//	      missing or wrong index is rebuilt from the batches.
//	Inv6  A read from disk checks Inv1 and both CRCs of each batch, and reports damage as a *CorruptionError.
//	Inv7  DropBelow never passes Start, an open View or a read in progress. A rewrite discards only the records
//	      whose offsets were removed before the oldest open View was created. Nothing else deletes records.
//	Inv8  After a failed write or fsync, nothing more is written (see storefs). Reads continue.
//	Inv9  Repair writes only verified batches from another replica, and only over their damaged copies.
//	Inv10 Sync writes the refs, and Open truncates them with the segment. A lost ref or linked file reads as zeros,
//	      which damages exactly its own batches.
//	Inv11 Inspect changes nothing. Open never deletes a file with records below keepBelow because another is missing.
//	Inv12 Time blocks are only hints, and are never fsynced. A missing or damaged one is rebuilt when it is needed.
//
// Open finds damage at the end of each segment, a read finds it in what it returns, and Verify finds it anywhere. Reads
// of other ranges are unaffected. Repair works in place, because all replicas have the same bytes at the same offsets.
// It renames no file and overwrites no good byte, so after a crash each batch is either repaired or as it was, and the
// next Repair continues from there. A missing segment file counts as damage at the end of the previous segment. Bytes
// at or above keepBelow are not damage, and neither are those after the log's last valid batch when Open keeps All.
//
// A mutex serialises Append, Link, SealOld, SetStart, DropBelow, Sync and Close. One Repair or Clean may run alongside
// them. All other methods are safe to call at any time, even during Close. They wait for the disk only during a swap.
//
// Bounds: an idle log takes less than 8 KiB of memory plus about 150 bytes per segment, and the Cache may reclaim its
// tail. At most 64 index entries are buffered. Files are opened on first use. The active segment and the 4 most
// recently used sealed ones stay open within Options.Files, with their refs in memory.
// A linked file is open only during a read.
package seglog
