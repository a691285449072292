package wire

import (
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/internal/mpack"
)

func (m *BrokerInfo) fields(c *mpack.Codec) {
	mpack.Uint(c, &m.ID)
	c.String(&m.Listen)
	c.String(&m.Admin)
	c.Bool(&m.Alive)
	c.String(&m.Zone)
	mpack.Uint(c, &m.State)
	c.String(&m.Kafka)
	c.String((*string)(&m.Listeners))
}

func (m *TopicConfig) fields(c *mpack.Codec) {
	mpack.Uint(c, &m.RetentionMillis)
	mpack.Uint(c, &m.RetentionBytes)
	mpack.Uint(c, &m.SegmentBytes)
	c.Bool(&m.Compacted)
	mpack.Uint(c, &m.CompactionLagMillis)
	mpack.Uint(c, &m.TombstoneMillis)
	mpack.Uint(c, &m.Partitioner)
	c.Bool(&m.LogAppendTime)
	mpack.Uint(c, &m.MaxKafkaBatchBytes)
	c.Bool(&m.QueueRetention)
	c.Bool(&m.LogCompaction)
	mpack.Uint(c, &m.SegmentMillis)
	c.String(&m.KafkaSettings)
	c.Bool(&m.StrictPartitioning)
	c.Bool(&m.DefaultPartitioner)
	c.Bool(&m.DefaultReplicas)
}

func (m *PartitionInfo) fields(c *mpack.Codec) {
	mpack.Uint(c, &m.Partition)
	mpack.Slice(c, &m.Replicas, protocol.MaxReplicas, mpack.Uint)
	mpack.Uint(c, &m.Leader)
	mpack.Uint(c, &m.Epoch)
}

func (m *TopicInfo) fields(c *mpack.Codec) {
	mpack.Uint(c, &m.ID)
	c.String(&m.Name)
	c.Message(m.Config.fields)
	mpack.Slice(c, &m.Partitions, protocol.MaxPartitions, nested)
	mpack.Uint(c, &m.Replicas)
	c.Message(m.Growth.fields)
}

// Append appends the encoded message to dst.
func (m *Metadata) Append(dst []byte) []byte { return encode(dst, m.fields) }

// Decode decodes b into m, replacing its contents.
func (m *Metadata) Decode(b []byte) error {
	*m = Metadata{}
	return decode("Metadata", b, m.fields)
}

func (m *Metadata) fields(c *mpack.Codec) {
	mpack.Uint(c, &m.Version)
	mpack.Slice(c, &m.Brokers, unlimited, nested)
	mpack.Slice(c, &m.Topics, unlimited, nested)
	c.Bool(&m.Named)
	mpack.Slice(c, &m.Missing, unlimited, (*mpack.Codec).String)
}

// Append appends the encoded message to dst.
func (m *MetadataChange) Append(dst []byte) []byte { return encode(dst, m.fields) }

// Decode decodes b into m, replacing its contents.
func (m *MetadataChange) Decode(b []byte) error {
	*m = MetadataChange{}
	return decode("MetadataChange", b, m.fields)
}

func (m *MetadataChange) fields(c *mpack.Codec) {
	mpack.Uint(c, &m.Version)
	mpack.Slice(c, &m.Brokers, unlimited, nested)
	mpack.Slice(c, &m.Topics, unlimited, nested)
	mpack.Slice(c, &m.GoneBrokers, unlimited, mpack.Uint)
	mpack.Slice(c, &m.GoneTopics, unlimited, (*mpack.Codec).String)
}

func (m *Leader) fields(c *mpack.Codec) {
	mpack.Uint(c, &m.Topic)
	mpack.Uint(c, &m.Partition)
	mpack.Uint(c, &m.Leader)
	mpack.Uint(c, &m.Epoch)
}

// Append appends the encoded message to dst.
func (m *LeaderChange) Append(dst []byte) []byte { return encode(dst, m.fields) }

// Decode decodes b into m, replacing its contents.
func (m *LeaderChange) Decode(b []byte) error {
	*m = LeaderChange{}
	return decode("LeaderChange", b, m.fields)
}

func (m *LeaderChange) fields(c *mpack.Codec) {
	mpack.Slice(c, &m.Leaders, unlimited, nested)
}
