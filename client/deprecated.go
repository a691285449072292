package client

// Ending is an alias for [JobOutcome].
//
// Deprecated: Use JobOutcome.
type Ending = JobOutcome

// EndingOf calls [ParseJobOutcome].
//
// Deprecated: Use ParseJobOutcome.
func EndingOf(m *Message) (e JobOutcome, ok bool) { return ParseJobOutcome(m) }

// AilingPartition is an alias for [UnhealthyPartition].
//
// Deprecated: Use UnhealthyPartition.
type AilingPartition = UnhealthyPartition

// HeldSubscription is an alias for [StalledSubscription].
//
// Deprecated: Use StalledSubscription.
type HeldSubscription = StalledSubscription

// WithWorkers calls [WithPartitionConcurrency].
//
// Deprecated: Use WithPartitionConcurrency.
func WithWorkers(n int) SubscribeOption { return WithPartitionConcurrency(n) }
