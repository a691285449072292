// Package overload detects that a broker is offered more than it can append, and admits publishes by class.
//
// Every batch of a client passes the [Gate] before it reaches its partition, and holds a [Ticket] until it is answered.
// The queues behind the gate are first in, first out, so an urgent batch is fast only if they are short. Three
// mechanisms build on each other:
//
//   - The concurrency limit (measure.go) is the measured throughput times a target delay. It applies only while more
//     than one class is present. Otherwise the gate only measures. Queues in front of the gate are found by
//     the timestamps of the records (upstream.go).
//   - Admission (gate.go) serves the waiting batches most urgent first, apart from two small guaranteed shares.
//   - Load shedding (shed.go) computes the [Notice], which asks clients to reduce so that nothing has to wait.
//
// Invariants:
//
//  1. A batch never waits for a less urgent one, neither for a waiting one nor for one in flight.
//  2. A batch that is overdue does not count against the limit, so a stalled partition does not stall the others.
//  3. Time without any answer says nothing about load, so a slow fsync or an election alone is not overload.
//  4. The waiters are bounded by the streams and connections, because each has at most one.
//  5. An idle gate has no goroutine and no timer.
package overload
