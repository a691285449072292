package wire

import (
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/internal/mpack"
)

func (m *InitProducerOK) fields(c *mpack.Codec) {
	mpack.Uint(c, &m.Producer)
	mpack.Uint(c, &m.Epoch)
}

func (m *DeleteTopicOK) fields(c *mpack.Codec) {
	mpack.Uint(c, &m.ID)
}

func (m *PartitionState) fields(c *mpack.Codec) {
	mpack.Uint(c, &m.Partition)
	mpack.Uint(c, &m.Leader)
	mpack.Uint(c, &m.Epoch)
	c.Bool(&m.Leading)
	mpack.Uint(c, &m.Start)
	mpack.Uint(c, &m.Next)
	mpack.Uint(c, &m.Bytes)
	mpack.Uint(c, &m.Applied)
	mpack.Uint(c, &m.Keys)
	mpack.Uint(c, &m.KeyBytes)
	mpack.Optional(c, &m.Skipped, nested)
	mpack.Uint(c, &m.Hold)
}

func (m *PartitionStates) fields(c *mpack.Codec) {
	mpack.Uint(c, &m.Broker)
	mpack.Slice(c, &m.Partitions, protocol.MaxPartitions, nested)
}

func (m *PeerView) fields(c *mpack.Codec) {
	mpack.Uint(c, &m.Broker)
	c.String(&m.State)
	mpack.Uint(c, &m.SinceMillis)
	mpack.Uint(c, &m.SilentMillis)
	c.Bool(&m.StalledDisk)
	c.Bool(&m.Starved)
	mpack.Uint(c, &m.Starts)
}

func (m *SubscriptionState) fields(c *mpack.Codec) {
	mpack.Uint(c, &m.Partition)
	c.String(&m.Subscription)
	mpack.Uint(c, &m.Cursor)
	mpack.Uint(c, &m.Activation)
	c.String(&m.Active)
	mpack.Slice(c, &m.Consumers, unlimited, (*mpack.Codec).String)
	mpack.Uint(c, &m.OldestMillis)
	mpack.Optional(c, &m.Queue, nested)
	c.String(&m.DeadLetterTo)
	mpack.Optional(c, &m.Policy, nested)
	c.String(&m.Owner)
	c.String(&m.Filter)
}

func (m *QueueState) fields(c *mpack.Codec) {
	mpack.Uint(c, &m.Waiting)
	mpack.Uint(c, &m.Held)
	mpack.Uint(c, &m.Delayed)
	mpack.Uint(c, &m.Letters)
	mpack.Uint(c, &m.Final)
	mpack.Uint(c, &m.ParkedKeys)
	mpack.Uint(c, &m.MostAttempts)
	mpack.Uint(c, &m.Ready)
	mpack.Uint(c, &m.Scheduled)
}

func (m *Subscriptions) fields(c *mpack.Codec) {
	mpack.Uint(c, &m.Broker)
	mpack.Slice(c, &m.Subscriptions, unlimited, nested)
	c.Bool(&m.Followed)
}

func (*SetBrokerStateOK) fields(*mpack.Codec) {}

func (m *Move) fields(c *mpack.Codec) {
	mpack.Uint(c, &m.Topic)
	mpack.Uint(c, &m.Partition)
	mpack.Uint(c, &m.Shard)
	mpack.Uint(c, &m.ID)
	mpack.Uint(c, &m.Add)
	mpack.Uint(c, &m.Remove)
	c.Bool(&m.Undo)
}

func (m *Moves) fields(c *mpack.Codec) {
	mpack.Slice(c, &m.Moves, unlimited, nested)
}
