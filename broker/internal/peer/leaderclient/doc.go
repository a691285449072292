// Package leaderclient publishes the broker's own records, such as dead letters, exactly once to any partition.
//
// It finds the leader, retries, and keeps relayed produce streams to other brokers, on which it acts as a producer
// (protocol/SPEC.md, sections 5 and 10). Callers choose the batches and their sequence numbers, and the partition
// discards duplicates (package state). Callers must follow two rules:
//
//  1. Each source of records has one producer name (protocol.InternalProducer). A broker that takes the source over
//     opens a higher epoch ([Client.Open]), after which nothing from its predecessor is appended.
//  2. A producer appends one batch at a time to a partition. If the outcome is unknown, it must append the same batch
//     again or open a higher epoch.
//
// The client also takes requests to the leaders of partitions ([Client.Request]), for transactions and for the lag
// metrics. Their callers bound them.
//
// The client has one goroutine, which follows leader changes. Everything else runs in the caller's goroutine, and
// waits only for that caller's partition.
//
// Bounds: at most partitionCalls calls and partitionBytes are in flight per partition, and Config.Memory overall; further
// calls wait. A call counts only while it waits for a leader's answer, for at most attemptTimeout, so a call that waits
// for an election blocks no others. At most maxIdleStreams unused streams are kept, each for idleTimeout.
package leaderclient
