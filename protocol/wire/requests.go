package wire

import (
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/internal/mpack"
)

func (m *InitProducer) fields(c *mpack.Codec) {
	c.String(&m.Name)
}

func (m *CreateTopic) fields(c *mpack.Codec) {
	c.String(&m.Name)
	mpack.Uint(c, &m.Partitions)
	mpack.Uint(c, &m.Replicas)
	c.Message(m.Config.fields)
	mpack.Uint(c, &m.RequestID)
	mpack.Optional(c, &m.Assignment, nested)
}

func (m *Assignment) fields(c *mpack.Codec) {
	mpack.Slice(c, &m.Partitions, protocol.MaxPartitions, func(c *mpack.Codec, brokers *[]protocol.BrokerID) {
		mpack.Slice(c, brokers, protocol.MaxReplicas, mpack.Uint)
	})
}

func (m *DeleteTopic) fields(c *mpack.Codec) {
	c.String(&m.Name)
	mpack.Uint(c, &m.ID)
	c.Bool(&m.Unarchived)
}

func (m *AlterTopic) fields(c *mpack.Codec) {
	c.String(&m.Name)
	mpack.Optional(c, &m.Partitions, mpack.Uint)
	mpack.Optional(c, &m.RetentionMillis, mpack.Uint)
	mpack.Optional(c, &m.RetentionBytes, mpack.Uint)
	mpack.Optional(c, &m.SegmentBytes, mpack.Uint)
	mpack.Optional(c, &m.Replicas, mpack.Uint)
	mpack.Optional(c, &m.CompactionLagMillis, mpack.Uint)
	mpack.Optional(c, &m.TombstoneMillis, mpack.Uint)
	mpack.Optional(c, &m.LogAppendTime, (*mpack.Codec).Bool)
	mpack.Optional(c, &m.MaxKafkaBatchBytes, mpack.Uint)
	mpack.Optional(c, &m.QueueRetention, (*mpack.Codec).Bool)
	mpack.Optional(c, &m.LogCompaction, (*mpack.Codec).Bool)
	mpack.Optional(c, &m.SegmentMillis, mpack.Uint)
	c.String(&m.KafkaSettings)
	mpack.Optional(c, &m.Assignment, nested)
	mpack.Optional(c, &m.StrictPartitioning, (*mpack.Codec).Bool)
}

func (m *MetadataRequest) fields(c *mpack.Codec) {
	c.Bool(&m.Named)
	mpack.Slice(c, &m.Topics, unlimited, (*mpack.Codec).String)
}

func (m *PartitionStateRequest) fields(c *mpack.Codec) {
	mpack.Uint(c, &m.Topic)
}

func (*ClusterStatusRequest) fields(*mpack.Codec) {}

func (m *SubscriptionsRequest) fields(c *mpack.Codec) {
	mpack.Uint(c, &m.Topic)
	c.Bool(&m.Followed)
}

func (m *SetBrokerState) fields(c *mpack.Codec) {
	mpack.Uint(c, &m.Broker)
	mpack.Uint(c, &m.State)
}

func (*ListMoves) fields(*mpack.Codec) {}
