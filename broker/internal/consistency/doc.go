// Package consistency finds replicas that differ although Raft believes that they agree. That happens when a majority forgets
// what it acknowledged, for example after a restore from VM snapshots, and gives the same log indexes to new entries.
//
// Each broker periodically sends each peer one request with a Summary of the replicas that they share, the metadata included. Both
// brokers judge the other's summary against their own replica, because only the one that is ahead can check the other. Replicas that
// were identical in an earlier round and have applied nothing since are left out, so an idle cluster sends nothing.
//
// Invariants:
//
//	Inv1  A difference is reported only with a proof that one replica is not an earlier state of the other. Lag, a broker that does
//	      not answer and a release that cannot compare all mean "not compared".
//	Inv2  A recorded difference survives restarts. It ends when the two replicas are shown to agree, when the peer no longer has a
//	      replica, or with Checker.Forget.
//	Inv3  The package never decides which replica is right. It only tells others not to overwrite one (Checker.Diverged).
//	Inv4  A broker passes on only what it has proved itself, so that brokers cannot keep each other's reports alive.
//
// Bounds: one round at a time with at most parallelPeers requests; one index in memory for each peer and shared replica; one
// record on disk for each peer and diverged replica.
package consistency
