// Package courier publishes the broker's own records, such as dead letters, exactly once to partitions that any broker
// leads.
//
// It finds the leader, retries, and keeps produce streams to other brokers, on which it speaks the protocol as a client
// does (protocol/SPEC.md, sections 5 and 10) through package relay. Its callers choose the batches and their sequences,
// and the partition discards duplicates (package state).
//
// Rules for users:
//
//  1. A producer has one name for each place that sends (protocol.InternalProducer), and whoever takes over there opens a higher epoch
//     (Courier.Open): nothing of its predecessor is appended from then on.
//  2. A producer appends to a partition one batch after the other. If it does not know how one ended, it appends the same batch again, or
//     opens a higher epoch.
//
// The courier has one goroutine, which follows the leaders. All else runs in those of its callers, and waits for nobody but their own
// partition.
//
// Bounds:
//
//   - To one partition, partitionCalls calls and partitionBytes are tried at the same time, to all of them together totalBytes. More wait. A call
//     counts only while a leader is being asked, for attemptTimeout at most: who waits for an election holds up nobody else.
//   - Streams that nobody uses are kept for idleTimeout, and maxIdleStreams at most.
package courier
