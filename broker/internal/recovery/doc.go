// Package recovery brings back the replicas of this broker that are damaged or that have forgotten what they acknowledged. It owns the
// fences of these replicas, the file that makes the fences durable, and the quarantine directories:
//
//	DATA_DIR/outdated                            JSON: which replicas are fenced; it exists only while there is one
//	DATA_DIR/partitions/quarantine/TIME-SHARD/   the directory of a replica that was re-created
//	DATA_DIR/raft/quarantine/TIME-SHARD/         snapshots of the metadata (shard 1), or a whole journal (shard 0)
//
// Earlier releases refuse a data directory that has the file outdated, so going back cannot lift a fence. If the file is
// unreadable or was written by such a release, every replica is fenced.
//
// # Rejoining under the same replica ID
//
// A replica keeps its ID and its broker, so the members of the shard do not change, and the metadata recovers like a partition. Raft
// is safe only if a replica remembers its votes and acknowledgements, so a replica that may not is fenced (raftnode.Fence):
//
//  1. The replica is stopped or isolated. It asks the other replicas for their terms.
//  2. A leader must win an election after it has answered. The current one stands again (raftnode.Node.Readmit).
//  3. If the replica is damaged, its fence is made durable, its files go into quarantine, and it starts empty. An outdated
//     replica keeps its files.
//  4. The replica follows that leader, and still does not vote.
//  5. Once it has applied everything that the leader had committed, the fence is lifted.
//
// The leader of step 2 was elected by a majority that does not include the replica. That majority shares another member with every
// earlier one, so the leader has every committed entry, and the replica's earlier votes and acknowledgements belong to terms that
// are over. The election is also the proof that the others have a healthy majority: without it, no file is moved.
//
// A replica may have a source, which is the only replica that it votes for. The source of one of two voters is the other,
// since every majority included it. An operator names a source with Keep, and accepts the loss of what only the other copies hold.
//
// Invariants:
//
//	Inv1  A replica loses no file before its fence is durable.
//	Inv2  The files of a replica are moved only after step 2, or after its source has answered.
//	Inv3  The only copy of a partition is never moved, and what an operator has discarded is never deleted. Any other copy in
//	      quarantine stays until its replica has recovered, or a majority of the other replicas has a leader.
//
// Bounds: raftnode.MaxStreams replicas are worked on at a time. Nothing runs while no replica needs it, except a look at the
// quarantine directories every cleanEvery.
package recovery
