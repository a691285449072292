package protocol

import (
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"strconv"
)

// ALPN is the TLS application protocol of Trunkline's client connections. It carries the major
// version: a peer that speaks another major version fails in the TLS handshake.
const ALPN = "trunkline/1"

// The message versions within ALPN trunkline/1. A client sends the range that it supports in Hello, and the broker
// responds with the version that both will use.
const (
	MinVersion uint16 = 1
	MaxVersion uint16 = 1
)

// BrokerID names one broker of a cluster. It is chosen by the operator, is at least 1 and never
// changes during the life of the broker's data directory.
type BrokerID uint64

// BrokerState determines what may be placed on a broker. Zero means unknown.
type BrokerState uint8

// The states of a broker. The values must never change.
const (
	BrokerActive  BrokerState = 1 // leads partitions and receives replicas
	BrokerDrained BrokerState = 2 // leads nothing and receives no new replicas; used for upgrades and repairs
	BrokerLeaving BrokerState = 3 // its replicas are moved away, and it is then permanently retired
)

// Known reports whether s is one of the states above.
func (s BrokerState) Known() bool { return s >= BrokerActive && s <= BrokerLeaving }

// String returns "active", "drained" or "leaving".
func (s BrokerState) String() string {
	switch s {
	case BrokerActive:
		return "active"
	case BrokerDrained:
		return "drained"
	case BrokerLeaving:
		return "leaving"
	}
	return fmt.Sprintf("state(%d)", uint8(s))
}

// TopicID is the identity of a topic. It is assigned by the metadata shard and never reused: a topic
// deleted and created again under the same name has another TopicID.
type TopicID uint64

// Partition is the index of a partition inside its topic, counted from 0.
type Partition uint32

// GroupsTopic is the internal compacted topic that holds Kafka's consumer groups. Only brokers create it and write to it.
const GroupsTopic = "__consumer_offsets"

// TransactionsTopic is the internal compacted topic that holds the state of the transaction coordinators.
const TransactionsTopic = "__transaction_state"

// SessionsTopic is the internal compacted topic that holds the sessions of MQTT clients.
const SessionsTopic = "__mqtt_sessions"

// InternalTopic reports whether a topic holds the brokers' own state. Earlier releases did not reserve the names, but
// had no compacted topics.
func InternalTopic(name string, compacted bool) bool {
	return compacted && (name == GroupsTopic || name == TransactionsTopic || name == SessionsTopic)
}

// TopicPartition names one partition.
type TopicPartition struct {
	Topic     TopicID
	Partition Partition
}

// String returns "topic/partition" in numbers, for logs.
func (tp TopicPartition) String() string {
	return strconv.FormatUint(uint64(tp.Topic), 10) + "/" + strconv.FormatUint(uint64(tp.Partition), 10)
}

// Offset is the position of a record in its partition. Offsets are dense from 0.
type Offset uint64

// Epoch is a leader epoch of one partition: it grows by one each time a leader begins to serve.
// 0 means that no leader has served yet.
type Epoch uint64

// ProducerID identifies a producer. A named producer's ID is assigned by the metadata shard and has NamedProducerBit
// set. An anonymous producer's ID is 63 random bits.
type ProducerID uint64

// NamedProducerBit is set in the ID of every named producer.
const NamedProducerBit ProducerID = 1 << 63

// internalProducerBit is set, beside NamedProducerBit, in the ID of every producer of the brokers themselves. The metadata shard counts the
// IDs of names from 1 on and never comes that far.
const internalProducerBit ProducerID = 1 << 62

// ImportProducerBit is set, from cluster level 9 on, in the ID of a producer that imports an export.
const ImportProducerBit ProducerID = 1 << 61

// RestoreProducer is the producer of restored records. No client is assigned it, because the IDs of names count from 1.
const RestoreProducer = NamedProducerBit | ImportProducerBit

// Imports reports whether id belongs to the producer of an import.
func (id ProducerID) Imports() bool { return id.Named() && !id.Internal() && id&ImportProducerBit != 0 }

// InternalProducer derives the ID of a broker-internal producer from its name. No client is ever assigned such an ID.
func InternalProducer(name string) ProducerID {
	sum := sha256.Sum256([]byte(name))
	return NamedProducerBit | internalProducerBit | ProducerID(binary.BigEndian.Uint64(sum[:])>>2)
}

// Internal reports whether id belongs to a broker-internal producer.
func (id ProducerID) Internal() bool { return id.Named() && id&internalProducerBit != 0 }

// Named reports whether id belongs to a named producer.
func (id ProducerID) Named() bool { return id&NamedProducerBit != 0 }

// String returns the ID in hexadecimal.
func (id ProducerID) String() string { return fmt.Sprintf("%016x", uint64(id)) }

// ProducerEpoch counts how many times a named producer has been opened. A higher epoch fences all lower ones.
type ProducerEpoch uint32

// Sequence numbers the records of one producer on one partition, consecutively from 0.
type Sequence uint64

// Activation numbers the assignments of one partition within one subscription. It increases by one each time a consumer
// becomes the active one, and acknowledgements for an older activation are rejected.
type Activation uint64

// Lease numbers the deliveries on one partition of a shared subscription. A worker's verdict on a message is valid only
// under the lease with which it received the message. Zero means that no worker holds it.
type Lease uint64

// Revision identifies one version of a key. It is the offset of the record plus one, so it grows with every change of
// the key, and zero stands for a key without a value.
type Revision uint64

// RevisionAt returns the revision of the record at an offset.
func RevisionAt(o Offset) Revision { return Revision(o) + 1 }

// LeaseID identifies a lease on a partition of a compacted topic. The client chooses it at random. Zero means no lease.
type LeaseID uint64
