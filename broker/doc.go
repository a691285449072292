// Package broker assembles one Trunkline broker: configuration, start, drain and stop.
//
// It owns the order in which parts start and stop and nothing else; every mechanism lives in a package
// under internal. Open runs a whole broker inside the calling process, so a test or an embedding
// program gets exactly what the daemon runs.
//
// Start order (stop is the reverse):
//
//	identity    data directory locked, its marker checked, and the free disk
//	storage     the journal is read and validated, and all partitions if the broker is alone
//	pki         certificates found or, for development, made
//	raftnet     Raft listener bound; at a first start peers are asked whether they refuse this broker, or it joins their cluster
//	liveness    made, silent yet
//	ports       credentials read, admin port bound
//	recovery    a damaged journal is replaced, if the other brokers can restore it
//	transport   QUIC listener bound
//	raftnode    Dragonboat; a start that is refused before this step has changed no stored data
//	meta        metadata shard
//	controller  made, with mover and planner; nothing runs yet
//	session     the network and liveness begin to talk, the replicas that metadata places here start, and clients are served
//	admin       HTTP: health, metrics, profiles
//	background  this broker registers in the metadata and follows it; moves, planning, watching disk and processors
//
// A Broker is safe for concurrent use. Close is idempotent and returns when every goroutine ended.
package broker
