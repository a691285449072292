// Package fakebroker runs a cluster of brokers inside a test process.
//
// The nodes speak QUIC and run the broker's own code for producer sequences and cursors (package state), for consumers
// (package consume), for workers (package queue) and for keys and leases (packages keyindex and keyserver).
// They check requests with packages topicrules and access. Only storage and replication are fake: each partition has
// one log in memory that all nodes share, so a test can move, kill or stop a leader without an election.
//
// The test scripts what a real cluster decides, with [Cluster.Kill], [Cluster.Stop], [Cluster.Move] and
// [Cluster.FailOver]. The hooks in [Config] inject faults by filtering the frames of a stream.
//
// A Cluster is safe for concurrent use, and [Cluster.Close] waits for all its goroutines.
package fakebroker
