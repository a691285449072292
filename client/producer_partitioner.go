package client

import (
	"sync"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// Partitioner chooses the partition for a record that does not specify one. It must return a number from 0 to
// partitions-1, and must be safe for concurrent use.
type Partitioner func(r *Record, partitions int) int

// stickyBytes is how many bytes of unkeyed records go to one partition before switching to the next. It is large enough
// to fill a packet train and small enough to spread a trickle.
const stickyBytes = 16 << 10

// HashPartition is the default partitioner for records with a key, unless [TopicConfig.Partitioner] names another. It
// computes the 64-bit FNV-1a hash of the key, XORs the upper half into the lower, and takes the result modulo the number
// of partitions. The protocol specification defines it, so that clients in all languages agree.
func HashPartition(key []byte, partitions int) int {
	return protocol.PartitionerFNV1a.Partition(key, partitions)
}

// Murmur2Partition returns the partition that Kafka's Java client chooses for a key. Producers use it on topics whose
// [TopicConfig.Partitioner] is [protocol.PartitionerMurmur2].
func Murmur2Partition(key []byte, partitions int) int {
	return protocol.PartitionerMurmur2.Partition(key, partitions)
}

// keyPartitioner maps a key to one of so many partitions.
type keyPartitioner func(key []byte, partitions int) int

// keyPartitionerOf returns the function that a topic's producers must use. It fails for one that a later release has
// added, because any other would put keys in the wrong partitions.
func keyPartitionerOf(t *wire.TopicInfo) (keyPartitioner, error) {
	switch t.Config.Partitioner {
	case protocol.PartitionerFNV1a:
		return HashPartition, nil
	case protocol.PartitionerMurmur2:
		return Murmur2Partition, nil
	}
	return nil, protocol.Errorf(protocol.CodeUnsupported, "topic %q uses %v, which this client does not know: upgrade it", t.Name, t.Config.Partitioner)
}

// stickyPartitioner chooses partitions for records without a key.
type stickyPartitioner struct {
	mu   sync.Mutex
	at   int
	used int
}

func (s *stickyPartitioner) next(bytes, partitions int) int {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.used += bytes + 1; s.used > stickyBytes {
		s.at, s.used = s.at+1, 0
	}
	return s.at % partitions
}
