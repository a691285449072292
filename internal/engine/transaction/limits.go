package transaction

import (
	"hash/fnv"
	"math"
	"math/rand/v2"
	"time"

	"github.com/trunkline/trunkline/internal/engine/coordinator"
	"github.com/trunkline/trunkline/protocol"
)

const (
	// Partitions is the number of partitions of the transactions topic. It can never change.
	Partitions = 8
	// MaxIDBytes bounds a transactional ID, which may otherwise be any string.
	MaxIDBytes = 1024
	// DefaultMaxTimeout is the default of Config.MaxTimeout, as in Kafka.
	DefaultMaxTimeout = 15 * time.Minute

	// prepareTimeout is the timeout of a native transaction. It leaves time for a failover of its partitions.
	prepareTimeout = 8 * time.Second
	// applyWait is how long the answer to a native commit, or a reader, waits for partitions to apply an outcome.
	applyWait = 3 * time.Second
	// ListWait replaces applyWait for listings, which must stay quick during a failure.
	ListWait = 250 * time.Millisecond
	// resolveTimeout bounds an attempt to remove a transaction from the way of others.
	resolveTimeout = time.Second
	// deadlineSlack is how long after its timeout a transaction may still begin, since the brokers' clocks may differ.
	deadlineSlack = time.Minute
	// completeDelay is how long the record of a completed transaction may wait for the next change to replace it.
	completeDelay = time.Second
	retryPause    = 200 * time.Millisecond

	// An idle ID is forgotten after these times. A session must outlast protocol.MaxTransactionRetryMillis.
	idRetention      = 7 * 24 * time.Hour
	sessionRetention = 30 * time.Minute

	// maxEpoch is the last epoch of a producer ID. Kafka's epochs have 15 bits, and clients reserve the highest.
	maxEpoch = math.MaxInt16 - 1
	// maxClientBytes bounds the stored name of a client.
	maxClientBytes = 255

	// maxIDs bounds the IDs of one partition, of which one owner may have half.
	maxIDs = 100_000
	// entryBytes estimates the memory of an idle ID without its texts.
	entryBytes = 640
	// maxParallel bounds the partitions that one transaction addresses at once.
	maxParallel = 64
	// maxExpected bounds entry.expected.
	maxExpected = 64
	// slotTime is how long a partition that does not apply a decision counts against maxParallel.
	slotTime = 500 * time.Millisecond
)

// Names keeps the IDs of different tenants apart.
var Names = coordinator.Names{PartitionOf: PartitionOf, MaxBytes: MaxIDBytes}

// PartitionOf returns the partition of the transactions topic that stores an ID.
func PartitionOf(id string) protocol.Partition {
	h := fnv.New32a()
	_, _ = h.Write([]byte(id)) // a hash never fails
	sum := h.Sum32()
	return protocol.Partition((sum ^ sum>>16) % Partitions) // the low bits alone depend only on the low bits of each byte
}

// PartitionOfProducer returns the partition of the transactions topic whose coordinator has assigned a producer ID.
func PartitionOfProducer(id protocol.ProducerID) protocol.Partition {
	return protocol.Partition(id % Partitions)
}

// newProducer returns a random ID for which PartitionOfProducer is p. Its alternate in beginNative is not 0 either.
func newProducer(p protocol.Partition) protocol.ProducerID {
	return (2+rand.N(protocol.NamedProducerBit/Partitions-2))*Partitions + protocol.ProducerID(p)
}
