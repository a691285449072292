// Package partition is the leader's side of one partition. It merges the operations of many clients into a few Raft
// proposals, and answers each operation exactly once and in order.
//
// It also claims leader epochs, fails pending operations when leadership is lost, and maintains the replica (retention
// and Raft log compaction). It does not choose leaders, look inside batches or keep state about the log. Package fsm
// enforces ordering and exactly-once appends; this package only has to propose operations so that those rules work.
//
// # States of a replica
//
//	             Leadership(self, T)              epoch-begin(T, attempt) applied
//	+----------+ ------------------> +----------+ -------------------------------> +---------+
//	| follower |                     | claiming |                                  | leading |
//	+----------+ <------------------ +----------+ <------------------------------- +---------+
//	      ^      Leadership(other,      |    ^      a proposal was dropped, timed       |
//	      |      none, or self at T')   +----+      out or fenced: attempt+1,           |
//	      |                        claim failed:    then propose again, in order        |
//	      |                        attempt+1                                            |
//	      +-----------------------------------------------------------------------------+
//	             leadership lost: what was proposed is answered CodeOutcomeUnknown, the rest CodeNotLeader
//
// A claiming replica accepts operations, which wait for the epoch. Each term has its own queue and goroutine, and an
// operation never moves to another term.
//
//	Append --> queue --> proposer (merges; at most MaxProposals outstanding) --> raftnode.Propose
//	             ^                                                                     |
//	             | from the first failed proposal on, all of them, in order            v
//	             +------------------------------------------ reaper (FIFO) <-- outcome and results --> done
//
// A lone operation is proposed immediately and answered after one Raft round. Operations that arrive while MaxProposals
// are outstanding are merged into the next proposal. Only those that may be deferred (ProposeIn) wait for another
// operation, for at most patience, because on their own they would cost an fsync that delays the next append.
//
// During a leadership transfer (Transfer), operations are accepted but held. If the transfer succeeds, they are
// answered as not proposed, and if it fails, they are proposed. Both happen in order.
//
// # Compacted partitions
//
// The leader replicates the settings of the key index after its claim and before it serves, so every append reaches the
// index. In a bucket, compaction is retention with the lag as the maximum age and TailLimit as the maximum size, since
// the index keeps the latest records. Under log compaction the index decides how far the log is cleaned. A sweeper
// proposes that work, deletes expired keys and tombstones, and replicates changed settings.
//
// # Sleep
//
// PrepareSleep says whether the replica may be stopped, and until when. Work that has a timer of its own, such as jobs,
// leases and transactions, keeps it running. Retention and the expiry of keys only set the time at which it must wake.
//
// # Dangerous interleavings
//
//  1. A and B are proposals of one epoch. A is dropped because a transfer was pending, and B is appended. If both have
//     the same producer, B's batch is refused for its sequence, but the client must not see that, because A will be
//     retried. The reaper therefore answers only in order, and everything from the first failure on is proposed again.
//     Batches that were already appended are recognised as duplicates and answered with their original offset.
//  2. A has timed out, but is in the log, uncommitted. A new epoch is begun after it. Once that is applied, A has
//     either been applied or never will be, and only then is its content proposed again.
//  3. This broker leads term T, is cut off while another leads T+1, then leads T+2, and learns of both changes at once.
//     A client may have resent an operation of T to the other leader, so the operation is not carried over. It is
//     answered as unknown, or as not appended if it was never proposed, and the client decides what to do.
//  4. This broker believes that it leads T, but T+1 exists, and Dragonboat silently forwards the proposals. They carry
//     the old epoch, so they are valid before the new leader's epoch-begin is applied, and refused after it.
//  5. A claim succeeds just as leadership is lost. Serving in that epoch is harmless (see 4), and halt ends it.
//  6. Raft is too busy to accept A, but would accept B a moment later. The proposer retries A until it is accepted or
//     the epoch ends.
//  7. OpenProducer is answered from the state machine, which may lag behind that producer's pending proposals. The
//     returned sequence is then too low, the client resends, and fsm recognises the duplicates.
//  8. Operations other than appends are proposed again too. Opening and deleting are idempotent, and an ack only moves
//     forward. An activation number may grow by two, so it is taken from the result.
//  9. A times out, its producer is opened with a higher epoch, and both commit. The retry of A is refused as fenced
//     although A is in the log, because the epoch is checked before the sequence. A refused retry of an append is
//     therefore answered as unknown.
//
// Invariants:
//
//	Inv1  Within an epoch, proposals are made in queue order, each after the local Raft queue has accepted the last.
//	Inv2  Each operation is answered exactly once, in queue order within a term, and earlier terms are answered first.
//	Inv3  An operation that was ever proposed is answered with its result or as unknown. An append that was proposed
//	      more than once is answered only with success or as unknown.
//	Inv4  Only epoch-begin is proposed until an epoch-begin of this term has been applied here. A compacted partition
//	      proposes nothing but its settings until it has a key index.
//	Inv5  If nothing completes, an operation waits for at most about PendingTimeout + 2*ProposalTimeout. It does not
//	      wait at all once leadership or the majority is lost.
//	Inv6  Under a lease, nothing is proposed that could take the log beyond what its reservation allows (reservation.go).
//
// Bounds: Append blocks at the footprint on disk and at MaxPendingBytes of batches. Other operations beyond maxControls
// fail with CodeOverloaded. At most MaxProposals plus maxLargeProposals proposals of MaxProposalBytes are
// outstanding, though a single batch may be larger. A follower has no goroutine and a leader has two, plus two during
// maintenance and one during a sweep. Idle partitions hold no buffers.
package partition
