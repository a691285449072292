// Package courier appends batches to partitions that any broker leads, each once: what the broker itself has to say, not its clients.
//
// It owns the way to the leader: finding it, trying again, and the produce streams to other brokers, on which it speaks the protocol as
// a client does (protocol/SPEC.md, sections 5 and 10), by package relay. What is appended, and under which sequence, is its users' affair;
// that a repeat counts once is decided by the partition (package state).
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
