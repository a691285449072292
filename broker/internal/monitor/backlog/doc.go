// Package backlog measures how far subscriptions are behind on the partitions that this broker leads.
//
// It exports subscription metrics, expires long-idle subscriptions, and detects stalled ones, which have consumers and
// records but acknowledge nothing, for example because one record is never acknowledged. Only the leader that observed
// a stall knows its duration, so a failover resets it.
//
// [Problems] reports the other subscription failures that affect health: lost records, dropped receipts, skipped alarm
// events and missing workers.
//
// Kafka consumer groups appear in the lag metrics too. Their offsets come from their coordinators at every poll.
// [Problems] reports the groups that are stalled or rebalance without end.
//
// Bounds: there is one entry per cursor, at most MaxSeries subscriptions and as many groups in metrics, and maxListed in
// Watcher.Stalled.
package backlog
