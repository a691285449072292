// Package meta is the metadata of the cluster: which brokers, topics and partitions there are, where the replicas
// of each partition live and shall live, which named producers exist, and who is logged in to the console.
//
// It owns the state machine of the metadata shard (Raft shard 1, replicated to every broker), the immutable Image
// that every broker reads locally, the Service that changes it, and the table of current partition leaders, which
// is not replicated but pushed between brokers. It starts and stops nothing: package controller does that.
//
// Invariants:
//
//	Inv1  applying a command is a pure function of the state and the command: no clock, no randomness, no map order.
//	Inv2  a command that is applied twice has the effect and the answer of being applied once, as long as it is one
//	      of the last rememberedRequests commands that carry a request ID (producers: rememberedNonces openings).
//	Inv3  topic IDs and shard IDs only grow and are never used again; a partition keeps its shard for its whole life.
//	Inv4  an Image and everything reachable from it never changes; Version grows with every change that is visible.
//	Inv5  Partitions[i] of a topic is partition i; Replicas[0] is its preferred leader; replicas are on distinct
//	      brokers.
//	Inv6  an image is published before the command's result is delivered, so a call that has returned is visible in
//	      the caller's Image.
//	Inv7  a broker ID that was retired never registers again; a replica ID is never used again in its shard.
//	Inv8  a partition has at most one move; the brokers of its replicas and of the one that joins are distinct, and at
//	      least one replica stays. The same holds for the metadata shard once a founder has registered.
//
// # Membership
//
// A broker is active, drained (gets nothing new) or leaving (is being emptied, then retired):
//
//	register ──▶ active ◀──▶ drained
//	               │ ▲          │
//	               ▼ │ cancel   ▼
//	              leaving ◀─────┘  ──▶ retired, when it holds no replica: its ID is refused for ever
//
// Leaving is refused when the active brokers that stay are too few for the replicas of some topic or for the metadata's
// voters. It cannot be cancelled once the broker's replica of the metadata was removed (Broker.MetaRemoved): Raft never
// takes that replica's ID again, and a broker without metadata serves nothing. For the same reason only a leaving broker
// can lose its vote in the metadata.
//
// A move says what replicas a partition shall have; it is begun, finished, undone by commands that name its ID. This
// package does not know how far Raft has come: whoever leads the shard does, and ends the move with what is true there.
// So a move that was asked to be undone may still be finished. A learner of the metadata that was promoted cannot be
// made a learner again: its move can only be undone before.
//
// # Levels
//
// The cluster has one level, Image.Level, which only grows. It says what may be written: a format, command or behaviour that older
// brokers do not understand is used only from the level on that names it (level.go). A broker says which levels it understands when it
// registers, and to each peer in the handshake. The level is raised by a command that carries what each broker said, and is refused if
// one is missing or holds it back; so all replicas decide alike, also at LevelFirst, where the state keeps no such word.
//
//	LevelFirst ──raise──▶ LevelInMetadata ──raise──▶ LevelProducerExpiry ──raise──▶ ...   back: never
//
// A broker that is not understood at the level of the cluster cannot register. A replica whose level passes what this software
// understands stops: what follows may mean something else.
//
// What decoders do with what they do not know, and so what needs a level. Skipping is a rule for reading: a field that some replicas skip
// must not change what a command does.
//
//	format, version                           unknown field              unknown kind, tag or version
//	client connection, ALPN trunkline/1       at the end: skipped        unexpected_frame or unsupported
//	record batch, 1                           none: fixed layout         unsupported, at the producer's broker; never in a log
//	handshake of brokers, 2                   none: the reason is last   refused for good: needs a level
//	frames of brokers                                                    ends the connection: needs a level
//	liveness ping                             more, flags: skipped       dropped: needs a level
//	announcement of leaders, 1                the length must fit        dropped and logged: needs a level
//	fetch between replicas                    the length must fit        refused: needs a level and a new kind of connection
//	join, JSON                                skipped
//	Raft messages, snapshot chunks            protobuf: skipped          Dragonboat is pinned: an upgrade needs a look, and make mix
//	metadata command, 2                       at the end: skipped;       the replica stops: needs a level
//	                                          arrays: unreadable
//	metadata snapshot, 2 to 6                 unreadable                 refused: needs a level
//	partition command, 1 to 4                 none                       version: the replica stops; operation: refused alike.
//	                                                                     Needs a version and a level
//	partition checkpoint, snapshot, 1 to 4    the length must fit        refused as damage: needs a level
//	segment, index                            the batches' own           a damaged batch
//	references of a segment, bulk files       none                       damage: written from LevelWriteOnce on
//	journal, journal.meta, 1                                             the broker does not start: needs a level, to go back
//	identity.json, 2 or 3                     skipped, then lost         the broker does not start: needs a level
//	a partition's identity, 1                                            the broker does not start
//	context.json                              refused                    new keys only in files that people write themselves
//	archive, metadata backup, 1                                          refused
//
// Bounds: MaxBrokers, MaxRetired, MaxMoves, MaxTopics, MaxTotalPartitions, MaxNamedProducers; a command that would pass one
// is refused with CodeLimitExceeded. Everything decoded from a command or snapshot is checked against these before it is allocated.
//
// Every exported method may be called from any goroutine. Machine.Update and the snapshot methods are called by
// Dragonboat, which never runs them at the same time.
package meta
