// Package replicatest tests three replicas of one partition in a single process. It runs the real partition, raftnode,
// Dragonboat, journal and fsm on a simulated network and an in-memory disk that loses unsynced data (storefs.Mem).
//
// The package contains only tests. They cover the fault scenarios of bench/chaos that can run within seconds, on every
// commit. Scenarios that need a real kernel, QUIC or package liveness exist only in bench/chaos.
//
// # Simulated faults
//
// A kill, a power cut or a failed write ends a broker's incarnation, and the next one starts on a copy of its disk. The
// old incarnation keeps running, unobserved, until its goroutines are closed. A kill preserves the disk as it was. A
// power cut preserves what was synced, and a random part of the rest. A failed write would make Dragonboat exit the
// process, so the storage hides the error and ends the incarnation at that moment instead. Dragonboat's own snapshot
// files are on the real disk and are copied when an incarnation ends, so a power cut does not affect them.
//
// Each link between brokers has one queue per direction, which may randomly drop, delay or hold messages. A paused
// broker's links hold everything and its Raft log writes block, but unlike in a stopped process, its clock keeps
// running.
//
// # What is checked
//
// Producers keep a window of batches in flight, and resend each with the same sequence number, sometimes in a new
// epoch, until it is acknowledged. After all faults are healed, the replicas must have applied the same entries, and:
//
//	I1   Every acknowledged batch is in every replica, at the acknowledged offset.
//	I2   The replicas contain only what was sent.
//	I3   An offset has the same value on every replica, and no batch was acknowledged with two offsets.
//	I4   A producer's sequence numbers increase with the offsets.
//	I5   No sequence number appears twice.
//	I6   Offsets are dense.
//	I8   A batch that was sent after an acknowledgement is stored after the acknowledged batch.
//	I10  Replicas that have applied the same entries have the same chain hash.
//	I16  The events that the test depends on really occurred.
//
// # Seeds and bounds
//
// Each test prints its seed, and TRUNKLINE_SEED overrides it. The seed determines the random choices but not the
// scheduling, so it makes a failure likely, but not certain, to recur. Every wait is limited by the constant soon. A
// link queues linkQueue batches and drops the rest. The tests run in simulated time, so a machine pause cannot fail
// them.
package replicatest
