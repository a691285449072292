package wire

import (
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/internal/mpack"
)

// DivergedReplica is a replica of a partition whose replicas are known to differ.
type DivergedReplica struct {
	Topic     protocol.TopicID // 0 for the metadata
	Partition protocol.Partition
	Brokers   []protocol.BrokerID // brokers whose replicas differ; empty if only another broker detected it
	Reason    string
}

// RecoveringReplica is a replica whose files could not be trusted.
type RecoveringReplica struct {
	Topic     protocol.TopicID // 0 for the metadata
	Partition protocol.Partition
	Offline   bool // the replica cannot be re-created from the others
	Reason    string
}

// VerifyReplicas asks the addressed broker to compare its replicas with those of the other brokers now.
type VerifyReplicas struct {
	Topic string // empty means all topics and the metadata
}

// ReplicaReports is the response to [VerifyReplicas].
type ReplicaReports struct {
	Replicas []ReplicaReport
}

// ReplicaReport describes one replica of the addressed broker.
type ReplicaReport struct {
	Topic       protocol.TopicID // 0 for the metadata
	Name        string           // the topic's name as known to this broker
	Partition   protocol.Partition
	Ready       bool            // the replica has replayed its log; if false, the next three fields are 0
	Applied     uint64          // Raft index
	Start, Next protocol.Offset // for the metadata, Next is its version
	Diverged    bool            // the broker has recorded that the replicas of the partition differ
	Offline     string          // why the replica cannot be re-created; empty unless it is offline
	Peers       []PeerComparison
}

// PeerComparison is the result of comparing a replica with the one on another broker.
type PeerComparison struct {
	Broker protocol.BrokerID
	Result string // "equal", "different" or "not_compared"
	Reason string // empty if the replicas are equal
}

// KeepReplica tells the addressed broker whose replica of a partition to keep. If it names another broker, the
// addressed one discards its own replica.
type KeepReplica struct {
	Topic     protocol.TopicID // 0 for the metadata
	Partition protocol.Partition
	Broker    protocol.BrokerID
}

// KeepReplicaOK is the response to [KeepReplica]. The replica is re-created afterwards.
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
