// Package verdicts keeps what a worker has said of its messages until brokers have committed it.
//
// It does no I/O, reads no clock and starts no goroutine. A Tracker belongs to whoever holds its owner's lock.
//
// Invariants:
//
//  1. Every verdict that was said is waiting, or taken and owed an answer, or settled: none is dropped, and none waits twice.
//  2. Messages in a row with the same verdict are one item, in whatever order they were said.
//  3. A round is over when everything that was said before its end is settled.
//
// Bounds: one item per message that was handed out and is not settled; the owner bounds those.
package verdicts
