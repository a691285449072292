// Package verdicts tracks a worker's verdicts on its messages, such as acks, until brokers have committed them.
//
// It does no I/O, reads no clock and starts no goroutine. The owner of a [Tracker] must synchronise access to it.
//
// Invariants:
//
//  1. Every verdict is queued, sent and awaiting an answer, or settled. None is dropped or queued twice.
//  2. Consecutive messages with the same verdict form one item, in whatever order the verdicts were given.
//  3. A round is complete when every verdict that was given before its end is settled.
//
// Bounds: there is at most one item per delivered, unsettled message. The owner must limit those.
package verdicts
