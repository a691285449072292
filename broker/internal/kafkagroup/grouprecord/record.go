// Package grouprecord defines the records in which the groups topic stores consumer groups and their committed offsets.
//
// The topic is compacted, and a tombstone deletes a group or an offset. All records of a group are in the partition
// that [PartitionOf] returns, and every group with offsets has a group record. Keys have big-endian integers:
//
//	'g' name                                              a [Group]
//	'o' u16 length, name, u64 topic ID, u32 partition     an [Offset]
//	'm' u16 length, name, member ID                       a [Member] of a group of type Consumer
//	'p' u16 length, name, member ID                       its [Progress]
//
// A value is a version byte followed by the fields of its struct in order. Numbers are varints, and strings and lists
// begin with their length. A later release may append fields without changing the version, and may add kinds of keys.
// Readers ignore both.
package grouprecord

import (
	"encoding/binary"
	"hash/fnv"

	"github.com/trunkline/trunkline/protocol"
)

const (
	// Partitions is the number of partitions of the groups topic. It can never change.
	Partitions = 8
	// MaxNameBytes bounds the name of a group, which may otherwise be any string.
	MaxNameBytes = 1024
)

// PartitionOf returns the partition of the groups topic that stores a group. Its leader coordinates the group.
func PartitionOf(group string) protocol.Partition {
	h := fnv.New32a()
	_, _ = h.Write([]byte(group)) // a hash never fails
	sum := h.Sum32()
	return protocol.Partition((sum ^ sum>>16) % Partitions) // the low bits alone depend only on the low bits of each byte
}

// State is the phase of a group's rebalance protocol. The values are stored.
type State uint8

// The states of a group.
const (
	Empty               State = 0 // it has no members
	PreparingRebalance  State = 1 // it waits for its members to join again
	CompletingRebalance State = 2 // it waits for the assignment from its leader
	Stable              State = 3
	Reconciling         State = 4 // members of a group of type Consumer have not reached their targets
)

// String returns Kafka's name of the state.
func (s State) String() string {
	if s > Reconciling {
		return "Unknown"
	}
	return [...]string{"Empty", "PreparingRebalance", "CompletingRebalance", "Stable", "Reconciling"}[s]
}

// Type is the protocol by which a group's members coordinate. The values are stored.
type Type uint8

// The types of groups.
const (
	Classic  Type = 0 // one member computes the assignment
	Consumer Type = 1 // the coordinator computes it (KIP-848), and each member has records of its own
)

// String returns Kafka's name of the type.
func (t Type) String() string {
	if t == Consumer {
		return "consumer"
	}
	return "classic"
}

// Group is the value of a group record.
type Group struct {
	Type         Type
	Owner        string // the account that created the group; "" if its client was anonymous
	State        State
	StateTime    int64 // when the state began, Unix ms
	Generation   int32
	ProtocolType string             // such as "consumer" or "connect"; "" if the group only stores offsets
	Protocol     string             // the assignor of this generation
	Leader       string             // a member's ID
	Topics       []protocol.TopicID // those with committed offsets, ascending; some may have been deleted
	Members      []Member           // in the order in which they joined
	OffsetBytes  int                // about how much its offsets take, so that a new coordinator need not read them to enforce its bounds
	Recoveries   uint32             // the generation of the groups topic's partition, which counts its losses of data; omitted if it is 0
}

// Member is one member of a group.
type Member struct {
	ID              string
	InstanceID      string // "" unless the member is static
	ClientID        string
	ClientHost      string
	SessionMillis   int32
	RebalanceMillis int32
	Protocols       []Protocol // in order of preference
	Topics          []string   // to which a consumer subscribes, as far as it may consume them
	Assignment      []byte     // opaque

	// Only a group of type Consumer uses the following.
	Subscription
	Progress
}

// Protocol is an assignor that a member supports, with the member's opaque input to it.
type Protocol struct {
	Name     string
	Metadata []byte
}

// Metadata returns the member's metadata for a protocol, or nil if it does not support that protocol.
func (m *Member) Metadata(protocol string) []byte {
	for _, p := range m.Protocols {
		if p.Name == protocol {
			return p.Metadata
		}
	}
	return nil
}

// Offset is the value of an offset record.
type Offset struct {
	Offset      int64 // of the next record to consume; it need not be within the log
	LeaderEpoch int32 // -1 if the client gave none
	Metadata    string
	CommitTime  int64  // Unix ms
	ExpireTime  int64  // Unix ms; 0 unless the client chose its own retention
	Topic       string // the name of the key's topic, by which a backup can be restored under other topic IDs
}

// Kind is the first byte of a key.
type Kind byte

// The kinds of records.
const (
	KindGroup    Kind = 'g'
	KindOffset   Kind = 'o'
	KindMember   Kind = 'm'
	KindProgress Kind = 'p'
)

// Key is the parsed key of a record.
type Key struct {
	Kind      Kind
	Group     string
	Partition protocol.TopicPartition // only with KindOffset
}

// GroupKey returns the key of a group record. The key of the group "" is a prefix of all others.
func GroupKey(group string) []byte { return append([]byte{byte(KindGroup)}, group...) }

// OffsetPrefix returns the prefix of the keys of a group's offsets, and of no others.
func OffsetPrefix(group string) []byte {
	b := append(make([]byte, 0, 3+len(group)+12), byte(KindOffset))
	return append(binary.BigEndian.AppendUint16(b, uint16(len(group))), group...)
}

// OffsetKey returns the key of an offset record.
func OffsetKey(group string, tp protocol.TopicPartition) []byte {
	return binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint64(OffsetPrefix(group), uint64(tp.Topic)), uint32(tp.Partition))
}

// ParseKey parses a key. It reports false if the key is malformed or of an unknown kind.
func ParseKey(b []byte) (Key, bool) {
	be := binary.BigEndian
	switch {
	case len(b) >= 1 && Kind(b[0]) == KindGroup:
		return Key{Kind: KindGroup, Group: string(b[1:])}, true
	case len(b) >= 3 && (Kind(b[0]) == KindMember || Kind(b[0]) == KindProgress) && len(b) > 3+int(be.Uint16(b[1:])):
		return Key{Kind: Kind(b[0]), Group: string(b[3:][:be.Uint16(b[1:])])}, true
	case len(b) >= 3 && Kind(b[0]) == KindOffset && len(b) == 3+int(be.Uint16(b[1:]))+12:
		end := len(b) - 12
		tp := protocol.TopicPartition{Topic: protocol.TopicID(be.Uint64(b[end:])), Partition: protocol.Partition(be.Uint32(b[end+8:]))}
		return Key{Kind: KindOffset, Group: string(b[3:end]), Partition: tp}, true
	}
	return Key{}, false
}
