package protocol

import "slices"

// FeatureShares lets a consumer join a subscription once per broker and open only the partitions assigned to it.
const FeatureShares = "shares"

// features are the optional parts of the protocol that this release speaks; SPEC.md has the table. Whoever adds one tests that peers
// without it go on working.
var features = []string{
	FeatureMetadataChanges, FeatureRelay, FeatureShares, FeatureRest, FeatureHandover, FeatureQueues, FeatureHeartbeat, FeatureKeys,
	FeatureTransactions, FeatureOverload, FeatureLockGuards, FeatureTopicSettings,
}

// FeatureMetadataChanges lets a client name the topics that it uses. It then receives metadata only for those and,
// after the first response, only changes (wire.MetadataSubscribe, wire.MetadataRequest).
const FeatureMetadataChanges = "metadata-changes"

// FeatureRelay lets a broker relay produce and consume streams to their partition's leader, and requests to another
// broker (wire.Forward).
const FeatureRelay = "relay"

// FeatureRest lets a client ping every RestMillis instead of every HeartbeatMillis while it is not consuming.
const FeatureRest = "rest"

// FeatureHeartbeat lets a broker with many consumers ask them to ping less often (wire.Heartbeat).
const FeatureHeartbeat = "heartbeat"

// FeatureHandover lets a consumer request more time to release a partition, and notifies it when another process takes
// over its name.
const FeatureHandover = "handover"

// FeatureQueues lets workers share the individual messages of a subscription (wire.WorkOpen).
const FeatureQueues = "queues"

// FeatureKeys covers compacted topics, key streams (wire.KeyOpen), key filters and sparse batches.
const FeatureKeys = "keys"

// FeatureTransactions lets a client commit transactions (wire.CommitTransaction) in a frame of KindLargeRequest.
const FeatureTransactions = "transactions"

// FeatureOverload lets an overloaded broker tell a client which classes of records to reduce (wire.Overload).
const FeatureOverload = "overload"

// FeatureLockGuards lets a transaction depend on a lock (wire.CommitTransaction.Guarded).
const FeatureLockGuards = "lock-guards"

// Features returns the names of the optional protocol features that this release supports, for use in Hello.
func Features() []string { return slices.Clone(features) }

// SharedFeatures returns the peer's features that this release also supports. Both sides use them from then on.
func SharedFeatures(named []string) []string {
	shared := Features()
	return slices.DeleteFunc(shared, func(f string) bool { return !slices.Contains(named, f) })
}

// FeatureTopicSettings lets a client set a topic's LogCompaction, SegmentMillis, KafkaSettings and StrictPartitioning,
// and assign replicas.
const FeatureTopicSettings = "topic-settings"
