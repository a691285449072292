// Package backlog measures how far subscriptions are behind on the partitions that this broker leads.
//
// It exports the metrics of subscriptions and detects stalled ones, which have consumers and records but acknowledge
// nothing, for example because one record is never acknowledged. It also expires subscriptions that have been idle for
// long. Only the leader that observed a stall knows its duration, so a failover resets it.
//
// Problems holds what else health must know of subscriptions: lost records, dropped receipts, skipped alarm events and missing workers.
//
// Bounds: one entry for each cursor, MaxSeries subscriptions in the metrics, maxListed in
// Watcher.Stalled.
package backlog
