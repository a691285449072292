// Package history keeps what a partition remembers about its messages for a limited time: what has happened to the jobs
// of its shared subscriptions, and the idempotency keys that do not fit in memory.
//
// A [Log] is part of the replicated state, so every replica has the same rows, and they outlive the records. The rows
// share the replica's store with its key index. They begin with keyindex.HistoryRow, and integers are big-endian:
//
//	'h' | u64 number   the head of a block: i64 time | u32 size | least and greatest u64 offset and i64 append time
//	'b' | u64 number   the segments of that block
//	'g' | u64 number   a group of idempotency keys that left memory together: i64 time | their u64 IDs
//	'k' | u64 ID       an idempotency key: u64 number of its latest group | what package state remembers of it
//
// A leader encodes events with a [Builder], and replicas only copy them. The newest events are in the checkpoint, so a
// partition with few jobs needs no store. Events have no index, which would cost more than the jobs themselves. A search
// reads the heads of all blocks, and the blocks whose ranges it may concern.
package history
