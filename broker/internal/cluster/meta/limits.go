package meta

import "github.com/trunkline/trunkline/protocol"

// Bounds of the replicated metadata. Reaching one is answered with CodeLimitExceeded.
const (
	// MaxBrokers bounds the brokers of a cluster.
	MaxBrokers = 256
	// MaxTopics bounds the topics that exist at one time, and MaxTotalPartitions their partitions; see [TopicLimits].
	MaxTopics          = 200_000
	MaxTotalPartitions = 200_000
	// MaxNamedProducers bounds the names of producers.
	MaxNamedProducers = 100_000
	// In strict mode, the last reservedProducers of these names go only to accounts that own fewer than
	// producersPerAccount.
	reservedProducers, producersPerAccount = 10_000, 1000
	// MaxSubscriptions bounds the subscriptions of all topics together, and MaxTopicSubscriptions those of one.
	MaxSubscriptions      = 100_000
	MaxTopicSubscriptions = 1000
	// MaxTemplates bounds the records of [Templates], which also count as subscriptions.
	MaxTemplates = 10_000
	// MaxAddressBytes bounds each address of a broker.
	MaxAddressBytes = 256
	// MaxZoneBytes bounds the name of a broker's zone.
	MaxZoneBytes = 64
	// MaxBrokerID bounds broker IDs, so that a founding replica's ID is below every later one.
	MaxBrokerID = FirstReplica - 1
	// MaxRetired bounds the broker IDs that were ever retired: they are not forgotten.
	MaxRetired = 4096
	// MaxMoves bounds the moves under way at one time.
	MaxMoves = 1024
)

// TopicLimits returns how many topics and partitions a cluster may have at a level.
func TopicLimits(level protocol.Level) (topics, partitions int) {
	if level < LevelRelease05 {
		return 10_000, 100_000
	}
	return MaxTopics, MaxTotalPartitions
}

// FirstShard is the first shard ID given to a partition. Lower ones belong to the metadata and to the future.
const FirstShard = 16

// FirstReplica is the lowest ID of a replica that joins a shard. Founding replicas have their brokers' IDs, which are
// lower.
const FirstReplica uint64 = 1 << 32

const (
	// rememberedRequests is how many answers the state machine keeps for repeats of the same request, in log order.
	rememberedRequests = 4096
	// rememberedNonces is how many openings of one named producer are recognised when they are repeated.
	rememberedNonces = 4
	// maxMessageBytes bounds the text of a refusal, which is remembered with the answer.
	maxMessageBytes = 512
	// maxIdentityBytes bounds an encoded identity. Package access keeps a lower bound, so that a later release may
	// raise that.
	maxIdentityBytes = 1 << 20
	// maxPolicyBytes bounds an encoded policy. Partitions keep a lower bound.
	maxPolicyBytes = 4 << 10
	// MaxAllSettingsBytes bounds the Kafka settings of all topics together, so that the metadata fits in one frame.
	MaxAllSettingsBytes = 4 << 20
	// maxCommandBytes bounds an encoded command.
	maxCommandBytes = maxIdentityBytes + 4<<10
)
