// Package consistency finds replicas that differ although Raft believes that they agree. That happens when a majority
// loses acknowledged entries, for example after a restore from VM snapshots, and reuses their log indexes.
//
// Each broker periodically sends each peer a [Summary] of the replicas that they share, including the metadata. Both
// sides compare, because only the replica that is ahead can check the other. Replicas that were identical in an earlier
// round and have applied nothing since are left out, so an idle cluster sends nothing.
//
// Invariants:
//
//	Inv1  A difference is reported only with proof that one replica is not an earlier state of the other. Lag, a broker
//	      that does not answer and a release that cannot compare all mean "not compared".
//	Inv2  A recorded difference survives restarts. It ends when the two replicas are shown to agree and Raft accepts
//	      that, when the peer no longer has a replica, or with Checker.Forget.
//	Inv3  The package never decides which replica is right. It only prevents overwriting one (Checker.Diverged).
//	Inv4  A broker forwards only what it has proved itself, so brokers cannot keep each other's reports alive.
//
// Bounds: one round runs at a time, with at most parallelPeers requests. For each peer, there is one index in memory
// per shared replica, and one record on disk per diverged replica.
package consistency
