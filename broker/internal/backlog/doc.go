// Package backlog measures how far subscriptions are behind on the partitions that this broker leads.
//
// It owns the metrics of subscriptions and knows which of them do not get on: they have consumers and records, and acknowledge
// nothing, as when one record is never acknowledged. It also finds those that nobody has used for long. How long a subscription does not get on
// is known only to the leader that saw it: after a failover that begins again.
//
// Problems holds what else health must know of subscriptions: lost records, dropped receipts, skipped alarm events and missing workers.
//
// Bounds: one entry for each cursor, MaxSeries subscriptions in the metrics, maxListed in
// Watcher.Held.
package backlog
