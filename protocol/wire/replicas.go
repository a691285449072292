package wire

import (
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/internal/mpack"
)

// DivergedReplica is a replica of a partition whose replicas are known to differ.
type DivergedReplica struct {
	Topic     protocol.TopicID // 0: the metadata
	Partition protocol.Partition
	Brokers   []protocol.BrokerID // whose replicas differ from this one; none if only another broker has found a difference
	Reason    string
}

// RecoveringReplica is a replica whose files could not be trusted.
type RecoveringReplica struct {
	Topic     protocol.TopicID // 0: the metadata
	Partition protocol.Partition
	Offline   bool // it cannot be re-created from the other replicas
	Reason    string
}

// VerifyReplicas asks the addressed broker to compare its replicas with those of the other brokers now.
type VerifyReplicas struct {
	Topic string // "": all topics and the metadata
}

// ReplicaReports answers VerifyReplicas.
type ReplicaReports struct {
	Replicas []ReplicaReport
}

// ReplicaReport describes one replica of the addressed broker.
type ReplicaReport struct {
	Topic       protocol.TopicID // 0: the metadata
	Name        string           // of the topic, as this broker knows it
	Partition   protocol.Partition
	Ready       bool            // it runs and has replayed its log; otherwise the next three fields are 0
	Applied     uint64          // Raft index
	Start, Next protocol.Offset // for the metadata, Next is its version
	Diverged    bool            // the broker has recorded that the replicas of the partition differ
	Offline     string          // why it cannot be re-created from the other replicas; "": it is not offline
	Peers       []PeerComparison
}

// PeerComparison is the result of comparing a replica with the one on another broker.
type PeerComparison struct {
	Broker protocol.BrokerID
	Result string // equal, different or not_compared
	Reason string // "" if they are equal
}

// KeepReplica tells the addressed broker which replica of a partition survives. Any other broker discards its own.
type KeepReplica struct {
	Topic     protocol.TopicID // 0: the metadata
	Partition protocol.Partition
	Broker    protocol.BrokerID
}

// KeepReplicaOK answers KeepReplica. The replica is re-created afterwards.
type KeepReplicaOK struct{}

func (m *DivergedReplica) fields(c *mpack.Codec) {
	mpack.Uint(c, &m.Topic)
	mpack.Uint(c, &m.Partition)
	mpack.Slice(c, &m.Brokers, unlimited, mpack.Uint)
	c.String(&m.Reason)
}

func (m *RecoveringReplica) fields(c *mpack.Codec) {
	mpack.Uint(c, &m.Topic)
	mpack.Uint(c, &m.Partition)
	c.Bool(&m.Offline)
	c.String(&m.Reason)
}

func (m *VerifyReplicas) fields(c *mpack.Codec) {
	c.String(&m.Topic)
}

func (m *ReplicaReports) fields(c *mpack.Codec) {
	mpack.Slice(c, &m.Replicas, unlimited, nested)
}

func (m *ReplicaReport) fields(c *mpack.Codec) {
	mpack.Uint(c, &m.Topic)
	c.String(&m.Name)
	mpack.Uint(c, &m.Partition)
	c.Bool(&m.Ready)
	mpack.Uint(c, &m.Applied)
	mpack.Uint(c, &m.Start)
	mpack.Uint(c, &m.Next)
	c.Bool(&m.Diverged)
	c.String(&m.Offline)
	mpack.Slice(c, &m.Peers, unlimited, nested)
}

func (m *PeerComparison) fields(c *mpack.Codec) {
	mpack.Uint(c, &m.Broker)
	c.String(&m.Result)
	c.String(&m.Reason)
}

func (m *KeepReplica) fields(c *mpack.Codec) {
	mpack.Uint(c, &m.Topic)
	mpack.Uint(c, &m.Partition)
	mpack.Uint(c, &m.Broker)
}

func (*KeepReplicaOK) fields(*mpack.Codec) {}
