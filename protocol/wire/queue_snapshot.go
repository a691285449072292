package wire

import (
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/internal/mpack"
)

const (
	// MaxQueueSnapshotBytes bounds an exported snapshot. It leaves room in a large request for the snapshot to grow when
	// its offsets are translated.
	MaxQueueSnapshotBytes = 7 << 20
	// maxSmallSnapshotBytes bounds a snapshot in an ordinary request frame, which brokers can relay.
	maxSmallSnapshotBytes = 32 << 10
)

// ExportQueue asks for the state of the messages of a shared subscription on one partition.
type ExportQueue struct {
	Topic        protocol.TopicID
	Partition    protocol.Partition
	Subscription string // empty for the records that any subscription has acknowledged or ended
	Followed     bool   // the broker answers from its replica even if it is not the leader
}

// QueueSnapshot is the response to [ExportQueue].
type QueueSnapshot struct {
	Snapshot []byte
}

// ImportQueue asks the leader of a partition to create a shared subscription from a snapshot.
type ImportQueue struct {
	Topic        protocol.TopicID
	Partition    protocol.Partition
	Subscription string // as in ExportQueue
	Policy       Policy
	Snapshot     []byte
}

// ImportQueueOK is the response to [ImportQueue].
type ImportQueueOK struct {
	Created bool // false if the partition already had the shared subscription
}

func (m *ExportQueue) fields(c *mpack.Codec) {
	mpack.Uint(c, &m.Topic)
	mpack.Uint(c, &m.Partition)
	c.String(&m.Subscription)
	c.Bool(&m.Followed)
}

func (m *QueueSnapshot) fields(c *mpack.Codec) { c.Bytes(&m.Snapshot) }

func (m *ImportQueue) fields(c *mpack.Codec) {
	mpack.Uint(c, &m.Topic)
	mpack.Uint(c, &m.Partition)
	c.String(&m.Subscription)
	c.Message(m.Policy.fields)
	c.Bytes(&m.Snapshot)
}

func (m *ImportQueueOK) fields(c *mpack.Codec) { c.Bool(&m.Created) }
