package wire

import (
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/internal/mpack"
)

// ConnectionRecord is a value in [protocol.SessionsTopic]. It exists while a session has a connection, or a will that
// waits for its delay.
type ConnectionRecord struct {
	Connection    uint64 // 0 if only the will is left
	Broker        protocol.BrokerID
	Owner         string
	ExpirySeconds uint32
	Resumed       bool   // the connection has found a stored session
	OpenedMillis  uint64 // Unix ms
	Will          *SessionWill
	WillMillis    uint64              // when the will is due, Unix ms; 0 while there is a connection
	Producer      protocol.ProducerID // see SessionPublisher
	GraceSeconds  uint32              // of the SessionClose that has left the will
}

// SessionRecord is a value in [protocol.SessionsTopic]. It holds a session that outlives its connections.
type SessionRecord struct {
	Owner string
	State []byte // an encoded SessionState
	// Connection and Number identify the latest change, so that a repetition of it has no effect.
	Connection, Number uint64
	// ClosedMillis and ExpiresMillis are Unix ms, and 0 while the session has a connection.
	ClosedMillis, ExpiresMillis uint64
}

// SessionState is what a broker needs to resume a session.
type SessionState struct {
	Subscriptions []SessionSubscription
	// Positions has the offsets below which every matching record is either finished or in Unacked.
	Positions []SessionPosition
	Unacked   []SessionDelivery // in the order in which they were sent
	// Received has the IDs of the client's exactly-once messages that it has not released, as pairs of the first and the
	// last ID of a range.
	Received []uint16
	LastID   uint16 // of the latest delivery
	Final    bool   // the connection has ended, so no later ID is in use

	FollowedMillis uint64 // when the targets were last known to be complete, Unix ms
	MergingMillis  uint64 // when names have moved between partitions, Unix ms; 0 once the session has passed that
	Schedule       *SessionSchedule
	Unsubscribed   []string // only in a partial state; see SessionChange

	NewestMillis uint64 // the greatest timestamp of a message that the session has sent, Unix ms

	// Generation is the [SessionResult.Generation] of the connection that has saved the state.
	Generation uint32
	// ReservedID, unless it is 0, begins the range of IDs that exactly-once deliveries have used since changes were lost.
	// MustRelease is set while the client may remember some of those IDs for lost deliveries.
	ReservedID  uint16
	MustRelease bool

	// Deferred has the records with QoS 0, at or above Positions, that are sent as retained messages although the session
	// was offline. They are sorted by their fields.
	Deferred []ScheduledRecord
}

// SessionSubscription is one subscription of a session.
type SessionSubscription struct {
	Name       string
	Targets    []SessionTarget
	QoS        uint8
	NoLocal    bool
	KeepRetain bool
	Identifier uint32
	Group      string // not empty if the subscription is shared; its targets then have no positions

	SinceMillis uint64 // when it began, Unix ms; 0 if that is not known
}

// SessionTarget is the part of a subscription that concerns one topic.
type SessionTarget struct {
	Topic    string
	Pattern  string
	From     *SessionPosition // where the subscription began; nil once the session has passed it
	Retained *RetainedCursor  // nil unless retained messages are still to be sent

	StartMillis uint64 // where it begins, Unix ms; 0 once it has a position
	UntilMillis uint64 // when its rule has ended, Unix ms; 0 if it has not
	// HistoryMillis is the timestamp up to which records that are imported into the topic are not sent. It is 0 unless the
	// topic was missing at some time.
	HistoryMillis uint64
	// Origin is where the target's scheduled records begin, if a change of rules has raised From beyond them.
	Origin *SessionPosition
}

// SessionPosition has an offset for each partition of a topic. That of a missing partition is 0.
type SessionPosition struct {
	Topic   protocol.TopicID
	Offsets []protocol.Offset
}

// RetainedCursor is the next retained message to send.
type RetainedCursor struct {
	Partition protocol.Partition
	Key       []byte
	Ends      *SessionPosition  // of the bucket when the subscription began; later messages arrive through the topic
	After     []SessionPosition // the ends of the topics at that time; the records below them are sent first
}

// SessionSchedule has the records below a session's positions that wait for their delivery time.
type SessionSchedule struct {
	Records []ScheduledRecord // sorted by their fields
	// FirstOmitted, unless it is nil, and all records that sort after it are missing from Records. OmittedFrom has the one
	// with the lowest offset in each partition.
	FirstOmitted *ScheduledRecord
	OmittedFrom  []ScheduledRecord
}

// ScheduledRecord refers to a record with a delivery time.
type ScheduledRecord struct {
	DueMillis   uint64 // Unix ms
	Topic       protocol.TopicID
	Partition   protocol.Partition
	Offset      protocol.Offset
	RetainedFor string // the topic of the subscription, if the record is sent as a retained message
}

// SessionDelivery is a message that the client has not acknowledged. It refers to the record instead of holding it.
type SessionDelivery struct {
	ID          uint16
	QoS         uint8
	Released    bool // the client has the message, and must never be sent it again
	Retain      bool
	Identifiers []uint32
	Subscribed  string // the topic of the subscription, which for a retained message differs from that of the record
	Topic       protocol.TopicID
	Partition   protocol.Partition
	Offset      protocol.Offset
}

// Append appends the encoded message to dst.
func (m *ConnectionRecord) Append(dst []byte) []byte { return encode(dst, m.fields) }

// Decode decodes b into m, replacing its contents.
func (m *ConnectionRecord) Decode(b []byte) error {
	*m = ConnectionRecord{}
	return decode("ConnectionRecord", b, m.fields)
}

// Append appends the encoded message to dst.
func (m *SessionRecord) Append(dst []byte) []byte { return encode(dst, m.fields) }

// Decode decodes b into m, replacing its contents.
func (m *SessionRecord) Decode(b []byte) error {
	*m = SessionRecord{}
	return decode("SessionRecord", b, m.fields)
}

// Append appends the encoded message to dst.
func (m *SessionState) Append(dst []byte) []byte { return encode(dst, m.fields) }

// Decode decodes b into m, replacing its contents.
func (m *SessionState) Decode(b []byte) error {
	*m = SessionState{}
	return decode("SessionState", b, m.fields)
}

func (m *ConnectionRecord) fields(c *mpack.Codec) {
	mpack.Uint(c, &m.Connection)
	mpack.Uint(c, &m.Broker)
	c.String(&m.Owner)
	mpack.Uint(c, &m.ExpirySeconds)
	c.Bool(&m.Resumed)
	mpack.Uint(c, &m.OpenedMillis)
	mpack.Optional(c, &m.Will, nested)
	mpack.Uint(c, &m.WillMillis)
	mpack.Uint(c, &m.Producer)
	mpack.Uint(c, &m.GraceSeconds)
}

func (m *SessionRecord) fields(c *mpack.Codec) {
	c.String(&m.Owner)
	c.Bytes(&m.State)
	mpack.Uint(c, &m.Connection)
	mpack.Uint(c, &m.Number)
	mpack.Uint(c, &m.ClosedMillis)
	mpack.Uint(c, &m.ExpiresMillis)
}

func (m *SessionState) fields(c *mpack.Codec) {
	mpack.Slice(c, &m.Subscriptions, unlimited, nested)
	mpack.Slice(c, &m.Positions, unlimited, nested)
	mpack.Slice(c, &m.Unacked, unlimited, nested)
	mpack.Slice(c, &m.Received, unlimited, mpack.Uint)
	mpack.Uint(c, &m.LastID)
	c.Bool(&m.Final)
	mpack.Uint(c, &m.FollowedMillis)
	mpack.Uint(c, &m.MergingMillis)
	mpack.Optional(c, &m.Schedule, nested)
	mpack.Slice(c, &m.Unsubscribed, unlimited, (*mpack.Codec).String)
	mpack.Uint(c, &m.NewestMillis)
	mpack.Uint(c, &m.Generation)
	mpack.Uint(c, &m.ReservedID)
	c.Bool(&m.MustRelease)
	mpack.Slice(c, &m.Deferred, unlimited, nested)
}

func (m *SessionSubscription) fields(c *mpack.Codec) {
	c.String(&m.Name)
	mpack.Slice(c, &m.Targets, unlimited, nested)
	mpack.Uint(c, &m.QoS)
	c.Bool(&m.NoLocal)
	c.Bool(&m.KeepRetain)
	mpack.Uint(c, &m.Identifier)
	c.String(&m.Group)
	mpack.Uint(c, &m.SinceMillis)
}

func (m *SessionTarget) fields(c *mpack.Codec) {
	c.String(&m.Topic)
	c.String(&m.Pattern)
	mpack.Optional(c, &m.From, nested)
	mpack.Optional(c, &m.Retained, nested)
	mpack.Uint(c, &m.StartMillis)
	mpack.Uint(c, &m.UntilMillis)
	mpack.Uint(c, &m.HistoryMillis)
	mpack.Optional(c, &m.Origin, nested)
}

func (m *SessionPosition) fields(c *mpack.Codec) {
	mpack.Uint(c, &m.Topic)
	mpack.Slice(c, &m.Offsets, protocol.MaxPartitions, mpack.Uint)
}

func (m *RetainedCursor) fields(c *mpack.Codec) {
	mpack.Uint(c, &m.Partition)
	c.Bytes(&m.Key)
	mpack.Optional(c, &m.Ends, nested)
	mpack.Slice(c, &m.After, unlimited, nested)
}

func (m *SessionDelivery) fields(c *mpack.Codec) {
	mpack.Uint(c, &m.ID)
	mpack.Uint(c, &m.QoS)
	c.Bool(&m.Released)
	c.Bool(&m.Retain)
	mpack.Slice(c, &m.Identifiers, unlimited, mpack.Uint)
	c.String(&m.Subscribed)
	mpack.Uint(c, &m.Topic)
	mpack.Uint(c, &m.Partition)
	mpack.Uint(c, &m.Offset)
}

func (m *SessionSchedule) fields(c *mpack.Codec) {
	mpack.Slice(c, &m.Records, unlimited, nested)
	mpack.Optional(c, &m.FirstOmitted, nested)
	mpack.Slice(c, &m.OmittedFrom, unlimited, nested)
}

func (m *ScheduledRecord) fields(c *mpack.Codec) {
	mpack.Uint(c, &m.DueMillis)
	mpack.Uint(c, &m.Topic)
	mpack.Uint(c, &m.Partition)
	mpack.Uint(c, &m.Offset)
	c.String(&m.RetainedFor)
}
