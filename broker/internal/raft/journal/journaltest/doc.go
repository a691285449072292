// Package journaltest is a black-box test suite for Raft log stores (raftio.ILogDB, or LogDB). Brokers do not use it.
//
// Dragonboat's expectations of a LogDB are recorded only in its callers and in the tests of its own two stores, Tan and
// Pebble. This package turns them into tests that any LogDB can run:
//
//	Run       checks the contract, with one case per expectation, and checks each again after reopening
//	Play      compares every answer with Model over random legal histories that include reopening
//	Crashes   cuts the power before every disk operation of a history and of its recovery, twice in a row
//	Faults    makes each disk operation of a history fail once
//	Failing   reports which cases a LogDB fails, for tests that inject bugs
//
// Tan passes Run and Play, which shows that they demand no more than Dragonboat needs. This package's own tests inject
// about thirty bugs, and show that Run and Play find each, and that Crashes and Faults find misuse of the disk.
//
// # The contract
//
// For a replica, let S be the index of its snapshot and [first, last] the range of its entries.
//
//	Inv1  Entries are dense. Saving an entry at index i invalidates all previous entries from i on.
//	Inv2  The newest non-empty state is the current one. If there is none, ReadRaftState returns ErrNoSavedLog.
//	Inv3  The snapshot index only increases, except that ImportSnapshot resets the replica to the state {term, S}, no
//	      entries, and the bootstrap info of a joining replica.
//	Inv4  A snapshot passed to SaveRaftState comes from the leader. Raft has dropped its log, so all entries that do not
//	      accompany the snapshot are invalid, even above S. A snapshot passed to SaveSnapshots is the replica's own and
//	      changes nothing else. (Tan keeps the entries in both cases; see Subject.KeepsTail.)
//	Inv5  IterateEntries returns the entries in [low, high), and stops after the one that exceeds maxSize.
//	      ReadRaftState(S) counts the entries so that the last index is known, and FirstIndex <= S+1.
//	Inv6  Entries removed by RemoveEntriesTo stay removed at least until the replica restarts. The index may be lower
//	      than in an earlier call.
//	Inv7  After a crash, a replica is exactly as it was after the last call that returned, or after one that had started
//	      since. RemoveEntriesTo may be lost unless something else was saved for the replica after it. A power cut may
//	      also lose a change of only the commit index, unless it passed a membership change: Dragonboat counts voters by
//	      committed changes, and a shard that waits for a removed replica's vote has no leader.
//	Inv8  S <= commit <= last always holds, or Dragonboat panics. The histories here never violate that, but the engine
//	      occasionally does: it applies a step's commits before it saves the step, so it may save a snapshot above the
//	      commit index and then crash. Tan fails to start after that, so Run does not test this case.
//	Inv9  After a failed write or sync, no writing call succeeds.
//	Inv10 Arguments and results belong to the caller.
//
// The tests ignore what Dragonboat ignores: the order of ListNodeInfo, counts below S, the difference between a nil and
// an empty command, and entries that its LogReader never requests (those at or below S after a start).
//
// # Running the tests
//
// `go test` takes seconds. JOURNALTEST_SEEDS=1-100 runs the crash tests more thoroughly with other seeds, and
// -rapid.checks=10000 plays more histories. A failing history is shrunk by rapid and printed in full. The crash tests
// report the seed, the operation and the calls.
package journaltest
