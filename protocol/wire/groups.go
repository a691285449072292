package wire

import (
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/internal/mpack"
)

// MaxLagPositions bounds the positions of one [MeasureLag] request.
const MaxLagPositions = 2048

// ListGroupOffsets requests one page of the offsets that Kafka consumer groups have committed on topics that the client
// may see.
type ListGroupOffsets struct {
	Topic protocol.TopicID // 0 covers all topics
	// Partition is a partition of [protocol.GroupsTopic] that the addressed broker leads. If it is nil, any broker
	// answers, with the coordinators only.
	Partition *protocol.Partition
	After     []byte // the Next of the previous page
}

// GroupOffsets is the response to [ListGroupOffsets].
type GroupOffsets struct {
	// Coordinators holds the leader of each partition of [protocol.GroupsTopic], or 0 where none is known. It is empty
	// if the cluster has never had a group.
	Coordinators []protocol.BrokerID
	Offsets      []GroupOffset
	Next         []byte // empty on the last page; a page before it may have no offsets
}

// GroupOffset is the offset that a consumer group has committed on one partition. It may lie outside the log.
type GroupOffset struct {
	Group     string
	Topic     string
	Partition protocol.Partition
	Offset    protocol.Offset
	Metadata  string // the text that was committed with the offset
	Consumer  string // the member to which the partition is assigned; empty if there is none
}

// ImportGroupOffsets commits the offsets that a group lacks on a topic that none of its members reads. It goes to the
// group's coordinator, which other brokers name in [protocol.CodeNotLeader].
type ImportGroupOffsets struct {
	Group   string
	Topic   protocol.TopicID
	Offsets []ImportedOffset
	Replace bool // also commit on the partitions where the group has an offset
}

// ImportedOffset is one offset of [ImportGroupOffsets].
type ImportedOffset struct {
	Partition protocol.Partition
	Offset    protocol.Offset
	Metadata  string
}

// ImportGroupOffsetsOK is the response to [ImportGroupOffsets].
type ImportGroupOffsetsOK struct {
	Committed uint32 // the number of offsets that were committed
}

// MeasureLag asks how far some positions are behind the ends of their partitions.
type MeasureLag struct {
	Topic     protocol.TopicID
	Positions []LagPosition
}

// LagPosition is an offset in one partition.
type LagPosition struct {
	Partition protocol.Partition
	Offset    protocol.Offset
}

// MeasuredLags is the response to [MeasureLag], in the order of its Positions.
type MeasuredLags struct {
	Lags []MeasuredLag
}

// MeasuredLag is the result for one position.
type MeasuredLag struct {
	Leading      bool // the broker leads the partition; if it does not, the other fields are zero
	Start        protocol.Offset
	Next         protocol.Offset
	OldestMillis uint64 // as in [SubscriptionState]
	Skipped      *Skipped
}

func (m *ListGroupOffsets) fields(c *mpack.Codec) {
	mpack.Uint(c, &m.Topic)
	mpack.Optional(c, &m.Partition, mpack.Uint)
	c.Bytes(&m.After)
}

func (m *GroupOffsets) fields(c *mpack.Codec) {
	mpack.Slice(c, &m.Coordinators, protocol.MaxPartitions, mpack.Uint)
	mpack.Slice(c, &m.Offsets, unlimited, nested)
	c.Bytes(&m.Next)
}

func (m *GroupOffset) fields(c *mpack.Codec) {
	c.String(&m.Group)
	c.String(&m.Topic)
	mpack.Uint(c, &m.Partition)
	mpack.Uint(c, &m.Offset)
	c.String(&m.Metadata)
	c.String(&m.Consumer)
}

func (m *ImportGroupOffsets) fields(c *mpack.Codec) {
	c.String(&m.Group)
	mpack.Uint(c, &m.Topic)
	mpack.Slice(c, &m.Offsets, protocol.MaxPartitions, nested)
	c.Bool(&m.Replace)
}

func (m *ImportedOffset) fields(c *mpack.Codec) {
	mpack.Uint(c, &m.Partition)
	mpack.Uint(c, &m.Offset)
	c.String(&m.Metadata)
}

func (m *ImportGroupOffsetsOK) fields(c *mpack.Codec) { mpack.Uint(c, &m.Committed) }

func (m *MeasureLag) fields(c *mpack.Codec) {
	mpack.Uint(c, &m.Topic)
	mpack.Slice(c, &m.Positions, MaxLagPositions, nested)
}

func (m *LagPosition) fields(c *mpack.Codec) {
	mpack.Uint(c, &m.Partition)
	mpack.Uint(c, &m.Offset)
}

func (m *MeasuredLags) fields(c *mpack.Codec) { mpack.Slice(c, &m.Lags, MaxLagPositions, nested) }

func (m *MeasuredLag) fields(c *mpack.Codec) {
	c.Bool(&m.Leading)
	mpack.Uint(c, &m.Start)
	mpack.Uint(c, &m.Next)
	mpack.Uint(c, &m.OldestMillis)
	mpack.Optional(c, &m.Skipped, nested)
}
