package wire

import (
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/internal/mpack"
)

// SessionFilter selects sessions by whether they have a connection.
type SessionFilter uint8

// The filters of a list of sessions.
const (
	AllSessions       SessionFilter = 0
	ConnectedSessions SessionFilter = 1
	OfflineSessions   SessionFilter = 2
)

// ListSessions requests one page of the MQTT sessions of the whole cluster. Any broker answers it.
type ListSessions struct {
	Prefix string // of the client IDs
	From   string // the lowest ID
	Filter SessionFilter
	Limit  uint32 // 0 means as many as the broker allows
	// Partition limits the request to one partition of [protocol.SessionsTopic]. Only brokers set it.
	Partition *protocol.Partition
}

// Sessions is the response to [ListSessions]. A page may be short or empty although another follows.
type Sessions struct {
	Sessions    []SessionInfo        // sorted by ID
	Next        string               // the From of the next page; empty if there is none
	Unavailable []protocol.Partition // of [protocol.SessionsTopic], whose sessions are missing
}

// SessionInfo is the summary of a session.
type SessionInfo struct {
	ID            string
	Owner         string            // an identity; empty if access control was off
	Broker        protocol.BrokerID // 0 if the session is offline
	SinceMillis   uint64            // when the client connected or disconnected, Unix ms
	ExpirySeconds uint32            // how long the session outlives its connection
}

// DescribeSession requests the details of a session. Any broker answers it.
type DescribeSession struct {
	ID string
}

// SessionDetails is the response to [DescribeSession].
type SessionDetails struct {
	Session SessionInfo
	Will    *WillInfo
	// Live says that the following fields come from the client's broker. Otherwise they are what was last saved, which is
	// nothing for a session that ends with its connection.
	Live          bool
	Subscriptions []SessionSubscriptionInfo
	Unacked       uint32
	Topics        []SessionLag
}

// WillInfo describes a will without its payload.
type WillInfo struct {
	Topic        string
	Key          []byte
	DelaySeconds uint32
	DueMillis    uint64 // Unix ms; 0 while the client is connected
}

// SessionSubscriptionInfo describes a subscription of a session.
type SessionSubscriptionInfo struct {
	Filter string
	QoS    uint8
}

// SessionLag says how far a session is behind in a topic. It counts all records, whether or not they match a filter.
type SessionLag struct {
	Topic    string
	Measured bool // all leaders have answered; otherwise the counts are 0
	Behind   uint64
	Removed  uint64 // by retention before the session has reached them
}

// DeleteSession ends a session and its connection. Any broker accepts it.
type DeleteSession struct {
	ID          string
	DiscardWill bool // otherwise the will is published at once
}

// DeleteSessionOK is the response to [DeleteSession].
type DeleteSessionOK struct{}

// ReadSession asks the coordinator of a session for its records. Only brokers send it.
type ReadSession struct {
	ID string
	// Connection, unless it is 0, asks the addressed broker for the current state of one of its connections instead.
	Connection uint64
}

// SessionRecords is the response to [ReadSession]. If that names a connection, only the State of Session is set.
type SessionRecords struct {
	Connection *ConnectionRecord
	Session    *SessionRecord
}

func (m *ListSessions) fields(c *mpack.Codec) {
	c.String(&m.Prefix)
	c.String(&m.From)
	mpack.Uint(c, &m.Filter)
	mpack.Uint(c, &m.Limit)
	mpack.Optional(c, &m.Partition, mpack.Uint)
}

func (m *Sessions) fields(c *mpack.Codec) {
	mpack.Slice(c, &m.Sessions, unlimited, nested)
	c.String(&m.Next)
	mpack.Slice(c, &m.Unavailable, unlimited, mpack.Uint)
}

func (m *SessionInfo) fields(c *mpack.Codec) {
	c.String(&m.ID)
	c.String(&m.Owner)
	mpack.Uint(c, &m.Broker)
	mpack.Uint(c, &m.SinceMillis)
	mpack.Uint(c, &m.ExpirySeconds)
}

func (m *DescribeSession) fields(c *mpack.Codec) {
	c.String(&m.ID)
}

func (m *SessionDetails) fields(c *mpack.Codec) {
	c.Message(m.Session.fields)
	mpack.Optional(c, &m.Will, nested)
	c.Bool(&m.Live)
	mpack.Slice(c, &m.Subscriptions, unlimited, nested)
	mpack.Uint(c, &m.Unacked)
	mpack.Slice(c, &m.Topics, unlimited, nested)
}

func (m *WillInfo) fields(c *mpack.Codec) {
	c.String(&m.Topic)
	c.Bytes(&m.Key)
	mpack.Uint(c, &m.DelaySeconds)
	mpack.Uint(c, &m.DueMillis)
}

func (m *SessionSubscriptionInfo) fields(c *mpack.Codec) {
	c.String(&m.Filter)
	mpack.Uint(c, &m.QoS)
}

func (m *SessionLag) fields(c *mpack.Codec) {
	c.String(&m.Topic)
	c.Bool(&m.Measured)
	mpack.Uint(c, &m.Behind)
	mpack.Uint(c, &m.Removed)
}

func (m *DeleteSession) fields(c *mpack.Codec) {
	c.String(&m.ID)
	c.Bool(&m.DiscardWill)
}

func (*DeleteSessionOK) fields(*mpack.Codec) {}

func (m *ReadSession) fields(c *mpack.Codec) {
	c.String(&m.ID)
	mpack.Uint(c, &m.Connection)
}

func (m *SessionRecords) fields(c *mpack.Codec) {
	mpack.Optional(c, &m.Connection, nested)
	mpack.Optional(c, &m.Session, nested)
}
