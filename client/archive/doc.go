// Package archive exports topics to directories and imports them again, and backs up and restores a cluster's metadata.
// It implements `trunkline topic export`, `import` and `verify`, and `trunkline cluster backup` and `restore`.
//
// # Contents of an export
//
// For each partition, an export holds the batches from the oldest record to an end offset, exactly as every replica
// stores them (see package protocol/batch), including the producer's checksum. The end offsets are fixed when the
// export begins and are recorded in plan.json. If the oldest record lies within a batch, that batch is built again
// without the deleted records before it.
//
//   - Every record acknowledged before the export began is included, unless retention had removed it.
//   - No record published after the end offsets were read is included. These two moments are one round of requests
//     apart, and between them there is no order across partitions: the export may include a record but omit one in
//     another partition that was acknowledged earlier, or that belongs to the same transaction.
//   - Only committed records are included. A sparse batch without records replaces each aborted one, and the manifest
//     then has version 2. The export waits 30 seconds for an open transaction, and then fails with ErrIncomplete. With
//     ExportOptions.Salvage or Replica, the partition ends before it instead; see Partition.PlannedEnd.
//   - Within a partition, only records that retention removed during the export can be missing. Their offsets are
//     listed.
//   - The cursors of subscriptions are read before the end offsets, so no cursor is ahead of the records.
//   - So is the state of each shared subscription (see [Queue]), which an import installs in the operation that creates
//     the subscription. If that state is more than a cursor, the manifest has version 3.
//   - The offsets of Kafka consumer groups are read at the same time, and an import commits them. The
//     internal topic that stores them is neither exported nor backed up, because it refers to topics by their IDs.
//
// # Compacted topics
//
// The export of a compacted topic holds the latest value of each key, in sparse batches. It reads a snapshot, which may
// be newer than the planned end, so each partition is exported as it was at one moment, which the manifest's end offset
// identifies: no key is missing that had a value then, and no key returns that had been deleted. A key that changed
// before a resumption may appear twice. Tombstones are included if a subscription or group has yet to receive them,
// except with ExportOptions.Replica. A salvaged partition, or one under log compaction, also has the superseded records
// that were not yet compacted.
//
// [Import] restores the records as follows:
//
//   - Conditions are not evaluated again.
//   - A key expires when it would have expired in the original topic. The topic's default time to live is taken to be
//     the one at the time of the export. A key that had already outlived it does not expire.
//   - Keys that have expired, keys that were bound to a session, locks, and the chunks of unfinished uploads expire
//     as soon as the topic is no longer held.
//   - Finished objects are restored, and still own their chunks.
//
// The JSON files that describe a compacted topic have version 2, which releases without compaction refuse.
//
// # Salvaging a partition
//
// A partition that has permanently lost a majority of its replicas never has a leader again. ExportOptions.Salvage
// copies such a partition from the most complete replica among the brokers that respond, and waits for replicas that
// are starting. The manifest records which replica was used and how far it went. A replica applies only committed
// records, so everything in the copy was committed. Records that the lost replicas acknowledged but the survivor had
// not applied are missing. These are usually only the most recent ones, but there is no bound if the survivor was
// behind.
//
// The cursors come from the same replica. ImportOptions.Cursors can take from a cluster backup any that the replica
// lacked or an older broker did not report.
// docs/copying.md#export describes the procedure.
//
// # Directory layout
//
//	plan.json                what is to be exported; written first, removed last
//	partition-00000.batches  one file for each partition, grows chunk by chunk
//	manifest.json            the plan, and of each file its size, SHA-256, counts and gaps; written last
//
// The JSON files are written atomically (to a temporary file that is fsynced and renamed) and include the SHA-256 hash
// of their content. An export is complete once it has a manifest.json: every file has been fsynced and read back, and
// the manifest describes what was read. A partition file has the following format, with all numbers big-endian:
//
//	    0       1       2       3       4       5       6       7
//	   +-------+-------+-------+-------+-------+-------+-------+-------+
//	 0 | "TLPART"                                      | version, 1    |  file header,
//	   +-------+-------+-------+-------+-------+-------+-------+-------+  once
//	 8 | export ID                                                     |
//	   +-------+-------+-------+-------+-------+-------+-------+-------+
//	16 | partition                     | CRC32C of [0:20)              |
//	   +-------+-------+-------+-------+-------+-------+-------+-------+
//
//	   +-------+-------+-------+-------+-------+-------+-------+-------+
//	 0 | "CHK"                 | packed| stored length                 |  chunk header,
//	   +-------+-------+-------+-------+-------+-------+-------+-------+  then the stored
//	 8 | length of the batches         | records                       |  bytes; repeated
//	   +-------+-------+-------+-------+-------+-------+-------+-------+  to the end of
//	16 | offset of the first record                                    |  the file
//	   +-------+-------+-------+-------+-------+-------+-------+-------+
//	24 | CRC32C of the stored bytes    | CRC32C of [0:28)              |
//	   +-------+-------+-------+-------+-------+-------+-------+-------+
//
// The packed field is 0 if the stored bytes are the concatenated batches, or 1 if they are a single zstd frame of them.
// The offsets in a chunk are consecutive. A chunk that starts above the end of the previous one follows a gap, and no
// chunk starts below it. The records field counts offsets, some of which have no record in a sparse batch.
//
// # Interruptions and retries
//
// [Export] may be killed at any moment and run again on the same directory. It keeps every complete chunk, truncates
// what follows the last one, and continues up to the end offsets in plan.json. It does nothing if the export is
// complete.
//
// [Import] verifies every byte of the export before it writes the first record. It restores each partition with the
// steps of wire.ImportLog. The partition stores the export's ID and accepts records only at its end, so each record
// appears exactly once, even if the import is interrupted and repeated or two run at once (one of which may then fail
// with client.ErrFenced). Repeating a completed import writes nothing.
//
// # Offsets
//
// Imported records keep their key, value, headers, timestamp, partition and offset, but get new append times and
// producers. In a cluster that has been recovered, a new partition begins with a gap. If records would lie in it, one
// number is added to all offsets of that partition, and to its cursors.
//
// A topic that takes its original's name, and any bucket, continues after a gap, so that no offset or revision is issued
// twice. The gap ends at ImportOptions.Issued, or else at least 50 billion above the exported records.
//
// # Errors
//
//	the export is corrupt                   *DamageError with the file and offset; nothing is imported
//	manifest.json is missing                ErrIncomplete; run the export again
//	the directory holds another export      ErrOtherExport
//	the topic has a different shape         ErrShape
//	the topic was re-created                ErrTopicChanged; the export can no longer be finished
//	a deletion may have been missed         ErrTombstonesExpired; the export can no longer be finished
//	a partition has no leader               the call waits until its context is done
//	the partitions have other records       ErrSource for the original, or else an invalid request; nothing is imported
//	the records exceed the size limit       client.ErrLimitExceeded; raise it and repeat the import
//	there are too many cursors              ErrTooLarge; an existing backup is kept
//
// # Limits
//
//	chunk size               1 MiB of batches, or one batch of up to protocol.MaxBatchBytesLimit
//	memory for an export     per active partition, the reader's credit and two chunks
//	memory for an import     per active partition, a step of 1 MiB and the chunks that it references
//	concurrent partitions    4
//	throughput               BytesPerSecond, measured in batch bytes; unlimited by default
//	JSON file size           512 MiB, about seven million cursors; processing it takes several times as much memory
//
// All functions are safe for concurrent use. Two concurrent exports to one directory are not detected when they begin.
// The one that finishes by reading the other's file fails with a [*DamageError] or [ErrIncomplete].
package archive
