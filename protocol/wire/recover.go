package wire

import (
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/internal/mpack"
)

// RecoverCluster asks the surviving broker with the lowest ID to recover what has lost its majority with some brokers.
// The client repeats it until the response is Done.
type RecoverCluster struct {
	Lost   []protocol.BrokerID
	DryRun bool
	// ReviveRevokedRights ignores the revocations that only the archive knows.
	ReviveRevokedRights bool
	// Source is empty for the one that has all that the other has.
	Source string
}

// The sources from which a cluster can be recovered.
const (
	RecoverFromArchive   = "archive"
	RecoverFromSurvivors = "survivors"
)

// RecoverClusterOK is the response to [RecoverCluster].
type RecoverClusterOK struct {
	Done       bool
	Step       string // what the broker is doing, unless it is Done
	Resumed    bool   // an earlier recovery from this loss was interrupted
	Partitions []RecoveredPartition
	Revoked    []string // describes the revocations that were taken from the archive
	// ArchivedMillis, unless it is 0, is the time of the archived state from which the whole cluster continues instead.
	ArchivedMillis uint64
}

// RecoveredPartition is a partition that has lost its majority.
type RecoveredPartition struct {
	Topic            protocol.TopicID // 0 for the metadata
	Name             string
	Partition        protocol.Partition
	Broker           protocol.BrokerID // where it continues
	Empty            bool              // no usable replica has survived
	Next             protocol.Offset   // the records below it have survived
	LastAppendMillis uint64            // when the last of those was appended; 0 if that is unknown
}

func (m *RecoverCluster) fields(c *mpack.Codec) {
	mpack.Slice(c, &m.Lost, unlimited, mpack.Uint)
	c.Bool(&m.DryRun)
	c.Bool(&m.ReviveRevokedRights)
	c.String(&m.Source)
}

func (m *RecoverClusterOK) fields(c *mpack.Codec) {
	c.Bool(&m.Done)
	c.String(&m.Step)
	c.Bool(&m.Resumed)
	mpack.Slice(c, &m.Partitions, unlimited, nested)
	mpack.Slice(c, &m.Revoked, unlimited, (*mpack.Codec).String)
	mpack.Uint(c, &m.ArchivedMillis)
}

func (m *RecoveredPartition) fields(c *mpack.Codec) {
	mpack.Uint(c, &m.Topic)
	c.String(&m.Name)
	mpack.Uint(c, &m.Partition)
	mpack.Uint(c, &m.Broker)
	c.Bool(&m.Empty)
	mpack.Uint(c, &m.Next)
	mpack.Uint(c, &m.LastAppendMillis)
}
