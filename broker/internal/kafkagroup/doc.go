// Package kafkagroup coordinates consumer groups by the rules of Kafka's classic protocol and of KIP-848, and stores their
// offsets. It knows neither Kafka's requests nor rights.
//
// A group belongs to one partition of the groups topic (package grouprecord), whose leader coordinates it. In a classic group,
// metadata and assignments are opaque, and all members rebalance together:
//
//	          first join               all have joined, or                 the leader's
//	+-------+ ---------> +-----------+ the rebalance timed out +------------+ assignment +--------+
//	| Empty |            | Preparing | ----------------------> | Completing | ---------> | Stable |
//	+-------+ <--------- +-----------+ <---------------------- +------------+            +--------+
//	       no member is left   ^     a member joins, changes, leaves or times out             |
//	                           +--------------------------------------------------------------+
//
// In a group of type Consumer (KIP-848), an assignor computes a target for each member, and each heartbeat takes one
// member a step towards it. Targets are not stored, and a member whose partitions stay keeps its epoch, so a change writes
// only the records of the members that it affects. Classic members take their steps by joining again. A classic group
// gets this type when a member of KIP-848 joins, and loses it when only classic members are left.
//
// A store is the coordinator's memory of one partition during one leadership. A call changes a group in memory, queues
// the records of the change, and answers once they are committed. The offsets of a transaction wait in the key index
// until it ends (package state), and then replace only those that were written before them. Package coordinator loads a
// new store after a failed append or a change of leader, which restarts all sessions.
//
// Invariants:
//
//  1. A store's memory is the committed state plus its own queue.
//  2. No client learns of a generation, an assignment, a commit or a deletion before it is committed.
//  3. Offsets are read only from the key index, after a Raft read. Heartbeats are answered from memory.
//  4. No lock is held while a call waits, and a group's lock is taken before its store's.
//  5. A group stays in memory while it has members or uncommitted records.
//  6. A group of type Consumer grants a partition only while no member has it or is giving it up. The release is queued
//     before the grant, so this holds in every state that a successor can load.
//
// The bounds are in limits.go.
package kafkagroup
