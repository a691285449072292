//go:build faults

package failpoint

// bugs are the injected bugs; see package injected.
var bugs = []string{
	// Replication and checkpoints.
	"bug.ack-before-fsync",            // The Raft log is not synced, so a power failure loses acknowledged records.
	"bug.ack-before-apply",            // A leader acknowledges a batch that Raft has accepted but not committed.
	"bug.reuse-offset",                // A new epoch truncates the newest batch, and assigns its offsets again.
	"bug.old-epoch-writes",            // A former leader's batch is appended, and its producer's sequence does not advance.
	"bug.checkpoint-loses-retry-time", // A replica that loads a checkpoint or a snapshot takes every retry for due.

	// Producers and idempotency keys.
	"bug.skip-dedupe",               // A batch that is already in the log is appended again.
	"bug.zombie-writes",             // A partition accepts a batch from a fenced epoch of its producer.
	"bug.short-idempotency-window",  // A partition forgets an idempotency key after ten seconds instead of ten minutes.
	"bug.resent-batch-not-appended", // The SDK reports a refused batch as not appended, although it had sent it before.

	// Work queues.
	"bug.lease-twice",              // Two workers get the same messages under one lease.
	"bug.lost-attempts",            // A retry resets the number of attempts.
	"bug.letters-again",            // A new leader resends dead letters and receipts that have arrived, under a new sequence.
	"bug.reschedule-without-timer", // A new leader sets no timer for a rescheduled message.
	"bug.retry-overtaken",          // Under a new leader, a waiting retry does not block the later messages of its key.
	"bug.parked-for-ever",          // A new leader forgets when the parking of a key ends.

	// Subscriptions, seeks and retention.
	"bug.replay-revives-cancelled", // A seek back delivers cancelled messages.
	"bug.skip-leaves-last-job",     // A seek forward does not discard the last job before its position.
	"bug.queue-retention-stays-on", // A running replica keeps queue retention after the operator has turned it off.

	// Keys, watches, listings and objects.
	"bug.deletion-not-written-back", // A key index forgets deletions when it writes its table to Pebble.
	"bug.ignore-conditions",         // A record is appended although its condition or lease fails.
	"bug.stale-read",                // A leader answers reads and renewals without confirming that it still leads.
	"bug.early-lease-expiry",        // A lease expires while its client still relies on it.
	"bug.expiry-lost-after-pin",     // A key that expires while a transaction pins it gets no tombstone.
	"bug.position-skips-unread",     // The position of a watch covers events that the application has not read.
	"bug.listing-mixes-snapshots",   // A listing that has lost its snapshot continues from a newer one without an error.
	"bug.replaced-object-corrupt",   // A reader reports an object as corrupt if a replacement has deleted its chunks.

	// Transactions and stream processors.
	"bug.stable-offset",       // The last stable offset is one too high.
	"bug.late-commit",         // A commit is answered as successful although its transaction has been aborted.
	"bug.forgotten-abort",     // A partition does not record some aborted ranges.
	"bug.undo-keeps-new-keys", // A processor keeps the state of the keys that an aborted batch has created.

	// Kafka's groups.
	"bug.unstable-offsets",     // A consumer that requires stable offsets does not wait for an open transaction.
	"bug.share-ack-error-lost", // A share consumer is told that a refused acknowledgement has succeeded.

	// MQTT.
	"bug.send-before-save",     // A QoS 2 message is sent before the session has saved its packet ID.
	"bug.forgotten-ids",        // A resumed session forgets the QoS 2 messages that its client has not released.
	"bug.unfenced-retain",      // A replaced connection can write retained messages.
	"bug.session-change-twice", // A repeated change of a session publishes its messages again.
	"bug.will-without-grace",   // A will gets no grace period if its connection has ended with a restart of the cluster.

	// Quotas, and revocations in the archive.
	"bug.quota-per-topic",          // The quota of partitions is compared with one topic instead of all of the account's.
	"bug.restore-lifts-suspension", // A restore to an earlier time admits an identity that has been suspended since.
}
