// Package raftnode runs a broker's Raft shards on one Dragonboat NodeHost.
//
// It reports leadership events, changes the members of shards, classifies the outcomes of proposals and limits
// background snapshots. It never decides who should lead or be a member, never retries a proposal or a change, and does
// not interpret commands. Together with raftnet, journal, fsm and meta, it hides Dragonboat from the broker.
//
// # Outcomes
//
//	Propose returns an error     The command was definitely not proposed.
//	Dropped                      It is definitely not in any log.
//	Committed                    It is committed and applied here. Value and Data come from the state machine.
//	Unknown                      It timed out or the shard stopped. It may be in the log, now or later.
//
// Dragonboat does not report a proposal that a later leader has truncated, so that proposal stays open until it times
// out. Callers that need a prompt answer must watch Leadership instead of waiting for Unknown.
//
// # Leadership
//
//	raft step worker -> LeaderUpdated -> eventQueue (newest per shard) -> dispatch goroutine -> the shard's callback
//
// Raft's workers wait for Dragonboat's callback, so it only stores the event and signals. One goroutine calls the
// callbacks of all shards, in order, so they must not block. Events that arrive meanwhile are coalesced, and only the
// newest survives: a callback that sees (term 7, self) after (term 5, self) must assume that leadership was lost in
// between.
//
// # Members
//
// The leader's log determines a replica's role. Each arrow is one membership change, made by the shard's leader:
//
//	               AddLearner             Promote             RemoveReplica
//	unknown ──────────────────▶ learner ───────────▶ voter ────────────────▶ removed permanently
//	(started or not)               └───────────────────────────────────────▶ (RemoveData erases its data)
//
// A joining replica starts with an empty log, before or after it is added, and receives no messages until it is added.
// It always starts as a learner. It becomes a voter, before it may campaign, when its own or a received snapshot lists
// it as one or when it applies its promotion. A founder is never a learner, and the log store records which of the two
// a replica is from its first start. A learner never campaigns, whether because of Campaign, a transfer or a vote that
// it refuses. It does answer vote requests as a voter would, because a candidate that asks knows of its promotion.
//
// A change carries the ConfigChangeID of the membership that it is based on, and Raft refuses it if that ID is stale. A
// caller that reads the Membership, decides and makes a change thus never applies it twice, even if other callers
// compete, and can repeat those steps after any failure:
//
//	nil             The change is committed and applied here.
//	ErrChanged      It is refused permanently. Read the membership again.
//	ErrUndecided    It may still happen: ctx or Config.ProposalTimeout expired, or the replica stopped.
//	ErrNotLeader, ErrNotReady, ErrBusy, ErrStopped   It did not happen.
//	ErrSelf         A leader cannot remove itself.
//
// If the leader dies before a change is committed, the membership shows whether the next leader committed it. No voter
// waits for a learner that dies or never starts. A replica that is removed while it is down or cut off may never be
// notified, so OnRemoved is only a fast path and the caller must also follow the metadata. That replica wins no
// election meanwhile, because its log lacks the removal. After a crash during RemoveData, the caller must call it again
// with the same ID, even if Stored no longer lists the replica.
//
// Raft applies a change when it is committed. While a shard grows from one voter to two, or from two to three, the old
// voters decide, so the shard briefly still needs all of them. Until it is stopped, a removed replica tells the
// candidates that still count on its vote that its removal is committed (removed.go).
//
// The node learns each replica's broker from the replica's messages (see peers), so it can identify the leader even if
// the caller's view of the members lags behind Raft's.
//
// # Commit barrier
//
// Dragonboat counts a leader's own entries towards the quorum when it appends them, before they are saved. Each step of
// its worker does the following, in order:
//
//	handle messages and proposals -> send Replicate messages -> save -> apply -> send all other messages
//
// That is safe with two or more voters, because a commit needs a follower's acknowledgement of a message from an
// earlier step, which the leader has saved. A sole voter, however, commits immediately, so its Replicate messages would
// tell a learner to apply entries that the voter can still lose in a crash. commitBarrier holds those messages until
// the save returns. It compares indexes instead of counting voters, so it also covers the metadata shard and a shard
// that has just shrunk to one voter.
//
// Nothing else runs ahead of the save. Dragonboat's FastApply applies only what earlier steps saved. Proposal results,
// reads and snapshots come from applied state. Heartbeats, snapshots and ReadIndex responses are sent after the save.
// If the removal of a voter causes a commit during a save, that commit takes effect in the next step.
//
// # Background syncs
//
// On a slow disk, a step that only appends partitions' commands returns before they are synced (backgroundSyncer). Raft
// then overestimates this replica's log, and a leader its commit index, so whatever would reveal either must wait:
//
//	a follower's acknowledgement, a leader's Replicate   commitBarrier holds it
//	a heartbeat                                          its commit index is lowered
//	applying, and thus results, reads and snapshots      guardedPartition waits
//	the Ledger                                           it learns of entries after their sync
//
// Any other save, such as that of a new term, first completes all earlier syncs. A crash is therefore the same as one
// during a save.
//
// # Campaigns
//
// Campaign delivers TimeoutNow, the message behind Transfer, to the local replica. That is safe in Raft because it is
// equivalent to the clock jumping forward. Dragonboat silently ignores the message until the replica has applied all
// known commits, so a goroutine repeats it every few milliseconds until the term changes or campaignWindow has passed.
// A candidate that has lost ignores it too, so after campaignTimeout it is first made a follower of the next term.
//
// If a replica refuses its vote in an election that only it could win, voteTracker makes it campaign once the candidate
// agrees that there is no leader. PreVote asks all other replicas that question (preVotes). A starting replica asks who
// leads, and the leader answers with an early heartbeat (Node.DiscoverLeader).
//
// # Quiescence
//
// The node ticks the replicas itself, and only the active ones. Those of an idle partition agree to quiesce, and rely
// on Config.Trusted instead of heartbeats until something wakes them. quiesce.go has the protocol and its invariants.
// Node.Current says whether a replica keeps up with its leader, without waking it (staleness.go). After a longer
// idle time, the owner of the replicas stops them altogether (sleep.go).
//
// Invariants:
//
//	Inv1  Nothing calls the NodeHost once its Close has begun: every call passes a gate, and Close waits for the gate.
//	Inv2  Only one goroutine calls a shard's callback, and the terms never decrease.
//	Inv3  At most Config.CompactWorkers snapshots requested here run at a time, so that their fsyncs do not pile up.
//	Inv4  A replica is bootstrapped at most once, because StartPartition consults the log store and not its caller.
//	Inv5  Dragonboat's circuit breakers never trip, so a failed snapshot stream stops nothing else (see breakers).
//	Inv6  A broker stores at most one replica of a shard. After RemoveData, it runs here again only behind a Fence.
//	      While the replica of the metadata is replaced, two are stored, and the newer one counts (meta_replica.go).
//	Inv7  Once a leader proves that a replica has lost acknowledged entries, every replica is fenced (Outdated).
//	Inv8  No replica applies an entry before a majority of the voters has saved it, because no message carries a
//	      term or a commit index that its sender has not saved (commitBarrier).
//	Inv9  A replica whose log is unreadable is stopped, and sends and applies nothing after the failed read
//	      (failShard).
//
// Bounds: the node has three goroutines of its own, and one more while it syncs or stops a removed replica. It keeps a
// small struct per shard and per replica that has contacted the shard, and Dragonboat takes about 90 KB per idle
// replica (queue_sizes.go). At most MaxStreams snapshots, and one membership change per shard, are in progress. Callers
// must limit their proposals; Dragonboat refuses more than 64 per shard and step with ErrBusy.
//
// # Workarounds for Dragonboat
//
// Dragonboat is pinned and unmodified. Before an upgrade, check each row, and delete the workarounds that are no longer
// needed. A test is in this package unless its row names another.
//
//	workaround             what Dragonboat does, and the test of the workaround
//	background_sync.go     stops its step worker during every sync
//	                         TestReplicationAndReadsDoNotWaitForASync
//	breakers.go            drops all messages to a broker after one failed snapshot
//	                         TestAFailedSnapshotStopsNoMessages
//	catchup.go             sends a lagging follower one part of the log per heartbeat
//	                         TestAFollowerIsBroughtUpPartByPart
//	close_guard.go         clears fields in Close that running calls still use
//	                         TestClosedNode
//	commitbarrier.go       sends a sole voter's commit index before it is saved
//	                         TestSoleVoterSavesBeforeAnyoneApplies
//	control.go             has no call that starts an election, and a candidate ignores TimeoutNow
//	                         TestSplitVote
//	control.go             ignores a compaction without saying why
//	                         TestIgnoredCompactions
//	disk_space.go          panics if a received snapshot fills the disk
//	                         TestSnapshotThatDoesNotFitStopsTheBrokerCleanly (blackbox)
//	disk_stall.go          deletes old snapshots under a lock that its step worker needs
//	                         TestDiskThatHangsDuringACheckpointIsAStall
//	diverged.go            assumes that committed logs never differ
//	                         TestAnotherTermAtACommittedIndexIsAConflict
//	fence.go               lets a replica vote that has lost its data
//	                         TestFenceAdmits
//	hostname.go            refuses to start after the host name has changed
//	                         TestHostnameChanges
//	hostname.go            panics if an empty snapshot directory was deleted
//	                         TestADeletedEmptySnapshotDirectoryIsMadeAgain
//	internals.go           monitors all replicas at a cost that grows with their number
//	                         TestRemovedReplicaIsStopped
//	leader_discovery.go    leaves a starting replica without a leader until the next heartbeat
//	                         TestAReplicaThatStartsIsToldOfItsLeader
//	learner_heartbeat.go   sends learners no heartbeat while a read is pending
//	                         TestLearnerOfAnIdleShardCatchesUpWhileTheMembershipIsPolled
//	meta_replica.go        cannot turn a voter into a learner
//	                         TestAnInterruptedReplacementOfTheMetadataContinues
//	node.go                lets snapshot streams occupy all snapshot workers
//	                         TestStreamsLeaveWorkers
//	outdated.go            panics if a heartbeat commits more than the log has
//	                         TestALossIsFoundLongAfterTheStart
//	peers.go               does not report a follower's progress
//	                         TestProgressOfALearner
//	prevote.go             sends pre-votes only after its own election timeout
//	                         TestPreVoteWithoutALeader
//	proposal_pause.go      changes the quorum only when it applies a removal
//	                         TestProposalsPauseWhileTheThirdVoterIsRemoved
//	queue_sizes.go         allocates 1.1 MB of queues for each replica
//	                         TestIdleReplicasAreCheap
//	queue_sizes.go         keeps an applied backlog in memory
//	                         TestABacklogIsNotKept
//	quiesce.go, ticker.go  ticks and steps idle replicas too
//	                         TestQuiescenceKeepsTheLeader (replicatest)
//	removed.go             stops a removed replica that alone may know of that commit
//	                         TestSurvivorOfTwoVotersMissesTheCommitOfTheRemoval
//	seed.go                syncs twice, under one lock, for each new snapshot directory
//	                         TestSeededReplicasLeadAndFillEmptyOnes
//	snapshotfile.go        panics if one of its own files is damaged
//	                         TestDamagedSnapshotIsRefused, TestDamagedFlagFilesAreReplaced
//	staleness.go           does not tell a lagging follower the leader's commit index
//	                         TestReplicasKnowWhetherTheyAreCurrent (replicatest)
//	transfer.go            tells the target of a transfer once, and refuses proposals meanwhile
//	                         TestLifeOfAShard
//	transfer.go            leaves the followers of a removed leader to their election timeout
//	                         TestRemovedLeaderResigns
//	unreadable.go          panics at an unreadable entry, or takes it for a compacted one
//	                         TestALeaderWithAnUnreadableEntryStops
//	vote_tracker.go        waits for an election timeout after a refused or split vote
//	                         TestRefusalMakesStand
//	journal (Inv7)         can save a snapshot beyond its commit index, and then panics at the start
//	                         TestSnapshotAheadOfTheCommit (journal)
//	journal (Inv9)         forgets a committed removal if its commit index is lost
//	                         TestMovedShardLeadsAfterAPowerCut
package raftnode
