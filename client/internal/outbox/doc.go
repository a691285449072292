// Package outbox queues one producer's records for one partition. Records wait, are sealed into batches with fixed
// sequence numbers, stay in flight, and finally get a result.
//
// It does no I/O, reads no clock and starts no goroutine. The owner of a [Queue] must synchronise access to it.
//
//	Add -> pending -> Take -> (the owner encodes) -> Push -> in flight -> Ack
//	          |                                              |   ^
//	          +-> Cancel: NotAppended      Cancel: Unknown <-+   +-- Reopen: all are sent again
//
// Invariants:
//
//  1. In-flight batches are dense: batch i+1 starts where batch i ends, and the next batch starts at Next. Only
//     Withdraw leaves holes, for batches that the partition has.
//  2. The records of a pushed batch never change, and only Ack, FailSealed, Isolate, Restart or Withdraw removes it.
//  3. Every item is passed to the done function exactly once. A cancelled item of a sealed batch gets the result
//     Unknown, while the batch keeps its place.
//  4. Batches are sent in order. After Reopen, sending restarts at the oldest.
//
// The queue is unbounded. The owner must limit bytes before Add, and batches before Take.
package outbox
