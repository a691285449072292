package kafka

import (
	"crypto/sha256"
	"encoding/binary"

	"github.com/trunkline/trunkline/protocol"
)

// uuidPrefix returns the first half of the UUIDs of a cluster's topics; the second half is the topic's ID. The first
// two bits are fixed so that no UUID is one that Kafka reserves, or begins with '-' in Base64 like a command-line flag.
func uuidPrefix(cluster string) [8]byte {
	sum := sha256.Sum256([]byte(cluster))
	sum[0] = sum[0]&0x3f | 0x40
	return [8]byte(sum[:])
}

// topicUUID returns the UUID by which Kafka clients know a topic. It is the same on all brokers.
func (s *Server) topicUUID(id protocol.TopicID) (uuid [16]byte) {
	copy(uuid[:], s.uuidPrefix[:])
	binary.BigEndian.PutUint64(uuid[8:], uint64(id))
	return uuid
}

// topicID reverses topicUUID. It reports false if no topic of this cluster can have the UUID.
func (s *Server) topicID(uuid [16]byte) (protocol.TopicID, bool) {
	id := protocol.TopicID(binary.BigEndian.Uint64(uuid[8:]))
	if id == 0 || s.topicUUID(id) != uuid {
		return 0, false
	}
	return id, true
}
