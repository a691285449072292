package wire

import "github.com/trunkline/trunkline/protocol/internal/mpack"

// ClientConsumer names a consumer, a worker or a member of a Kafka group that uses a connection.
type ClientConsumer struct {
	Connection   uint64 // the Number of a ConnectedClient
	Topic        string // empty for a member of a Kafka group
	Subscription string
	Name         string
}

// CloseClient closes a connection to the addressed broker. The client may connect again.
type CloseClient struct {
	Number  uint64
	Address string // must match too, because a broker that restarts uses the numbers again
}

// CloseClientOK is the response to [CloseClient].
type CloseClientOK struct{}

// ReadUsage requests what an account uses of its quota on the addressed broker.
type ReadUsage struct {
	Account string
}

// Usage is the response to [ReadUsage]. Its three counters grow only while the account has a limit on its rate.
type Usage struct {
	Connections      uint32
	PublishedBytes   uint64
	PublishedRecords uint64
	ConsumedBytes    uint64
	Partitions       uint64 // of the topics that the account manages, in the whole cluster
	StoredBytes      uint64 // the size to which those topics can grow
	Reached          []ReachedQuota
}

// ReachedQuota describes a limit that has delayed or refused the clients of an account in the last 10 seconds.
type ReachedQuota struct {
	Account     string
	Limit       string // bytes_per_second, records_per_second or connections
	Value       uint64
	SinceMillis uint64 // for how long it has done so
}

// ReadPermissions asks what the client itself may do. Unlike [ExplainAccess], it is never audited.
type ReadPermissions struct {
	Topic        string
	Subscription string
}

// Permissions is the response to [ReadPermissions].
type Permissions struct {
	Publish bool     // it may publish to the topic, at least with some keys
	Read    bool     // it may read the topic, at least some keys
	Consume bool     // it may use, move and delete the subscription, or all of them if none is named
	Manage  bool     // it may change and delete the topic
	Managed []string // the patterns of all topics that it manages
}

func (m *ClientConsumer) fields(c *mpack.Codec) {
	mpack.Uint(c, &m.Connection)
	c.String(&m.Topic)
	c.String(&m.Subscription)
	c.String(&m.Name)
}

func (m *CloseClient) fields(c *mpack.Codec) {
	mpack.Uint(c, &m.Number)
	c.String(&m.Address)
}

func (*CloseClientOK) fields(*mpack.Codec) {}

func (m *ReadUsage) fields(c *mpack.Codec) {
	c.String(&m.Account)
}

func (m *Usage) fields(c *mpack.Codec) {
	mpack.Uint(c, &m.Connections)
	mpack.Uint(c, &m.PublishedBytes)
	mpack.Uint(c, &m.PublishedRecords)
	mpack.Uint(c, &m.ConsumedBytes)
	mpack.Uint(c, &m.Partitions)
	mpack.Uint(c, &m.StoredBytes)
	mpack.Slice(c, &m.Reached, unlimited, nested)
}

func (m *ReachedQuota) fields(c *mpack.Codec) {
	c.String(&m.Account)
	c.String(&m.Limit)
	mpack.Uint(c, &m.Value)
	mpack.Uint(c, &m.SinceMillis)
}

func (m *ReadPermissions) fields(c *mpack.Codec) {
	c.String(&m.Topic)
	c.String(&m.Subscription)
}

func (m *Permissions) fields(c *mpack.Codec) {
	c.Bool(&m.Publish)
	c.Bool(&m.Read)
	c.Bool(&m.Consume)
	c.Bool(&m.Manage)
	mpack.Slice(c, &m.Managed, unlimited, (*mpack.Codec).String)
}
