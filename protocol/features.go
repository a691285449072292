package protocol

import "slices"

// FeatureShares: a consumer joins a subscription once on each broker, and opens only the partitions of its share.
const FeatureShares = "shares"

// features are the optional parts of the protocol that this release speaks; SPEC.md has the table. Whoever adds one tests that peers
// without it go on working.
var features = []string{FeatureMetadataChanges, FeatureRelay, FeatureShares, FeatureRest, FeatureHandover, FeatureQueues, FeatureHeartbeat}

// FeatureMetadataChanges lets a client name the topics that it uses: it is told of these alone, and after a first answer of changes alone
// (wire.MetadataSubscribe, wire.MetadataRequest).
const FeatureMetadataChanges = "metadata-changes"

// FeatureRelay lets a broker pass produce and consume streams on to the leader of their partition, and requests to another broker (wire.Forward).
const FeatureRelay = "relay"

// FeatureRest lets a client ping every RestMillis instead of HeartbeatMillis while it consumes nothing.
const FeatureRest = "rest"

// FeatureHeartbeat lets a broker with many consumers ask them for fewer pings (wire.Heartbeat).
const FeatureHeartbeat = "heartbeat"

// FeatureHandover lets a consumer ask for more time to release a partition, and tells it when another process takes over its name.
const FeatureHandover = "handover"

// FeatureQueues lets workers share the messages of a subscription, one by one (wire.WorkOpen).
const FeatureQueues = "queues"

// Features returns the names of the optional parts of the protocol that this release speaks, for Hello.
func Features() []string { return slices.Clone(features) }

// SharedFeatures returns those of a peer's features that this release speaks, too: both use them from then on.
func SharedFeatures(named []string) []string {
	shared := Features()
	return slices.DeleteFunc(shared, func(f string) bool { return !slices.Contains(named, f) })
}
