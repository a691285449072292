package wire

import (
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/internal/mpack"
)

// UpdateSessions asks the leader of a partition of [protocol.SessionsTopic] to change sessions. Only brokers send it, and
// they may repeat it.
type UpdateSessions struct {
	Partition protocol.Partition
	Broker    protocol.BrokerID // the sender
	Renew     []uint64          // connections that the sender still has
	Changes   []SessionChange   // at most one for each connection

	// Publisher is the sender's producer. The connections that the request opens or renews may append up to its epoch.
	Publisher SessionPublisher
	Retain    *CopyRetained // if it is set, the request does nothing else
}

// SessionPublisher is an epoch of the producer with which one run of a broker appends the messages of its sessions.
type SessionPublisher struct {
	Producer protocol.ProducerID // 0 if the broker's release cannot be fenced
	Epoch    protocol.ProducerEpoch
}

// CopyRetained asks a coordinator to bring a bucket of retained messages up to the current end of a partition.
type CopyRetained struct {
	Topic     protocol.TopicID
	Partition protocol.Partition
	Start     bool // only ensure that the records that are appended from now on will be copied
}

// RetainedProgress says how far the retained messages of a partition are in their bucket.
type RetainedProgress struct {
	Next    protocol.Offset
	Skipped protocol.Offset // retention may have removed records below this offset before they were copied
}

// PendingPartition is a partition to which the coordinator has still to append a will or a message of a session.
type PendingPartition struct {
	Topic     protocol.TopicID
	Partition protocol.Partition
	Full      bool // the partition refuses records, because it has reached its size limit
}

// SessionChange is an atomic change to one session.
type SessionChange struct {
	ID         string
	Connection uint64 // a random number other than 0
	Number     uint64 // ascends from 1 in the changes that follow Open

	Open    *SessionOpen     // if it is set, the following fields are not
	State   []byte           // an encoded SessionState; nil leaves the state as it is
	Publish []SessionMessage // requires State
	Close   *SessionClose
	Poll    bool // change nothing, and only return SessionResult.Pending

	// Partial says that State has only the subscriptions that differ from the connection's last complete state, and names those
	// that have ended. It needs level 9.
	Partial bool
}

// SessionOpen attaches a connection to a session.
type SessionOpen struct {
	Owner           string // an identity, or IDENTITY:SUBJECT in a fleet; "" while access control is off
	Clean           bool   // discard the stored session
	ExpirySeconds   uint32 // how long the session outlives the connection
	Will            *SessionWill
	Replace         uint64 // the connection that may be displaced although its broker is alive
	DiscardWill     bool   // of that connection
	Address         string // of the client, for its connection event
	ReplacedFlushed bool   // see SessionClose.Flushed; it concerns the connection Replace
}

// SessionWill is a message that is published when a connection ends without its client's consent.
type SessionWill struct {
	Topic         string
	Record        []byte // a batch of one record
	DelaySeconds  uint32
	ExpirySeconds uint32 // counted from its publication; 0 means never
	Author        string // the principal whose rights apply at that time
}

// SessionMessage is a record that the coordinator stores with a change, and then appends exactly once.
type SessionMessage struct {
	Topic     protocol.TopicID
	Partition protocol.Partition
	Record    []byte // a batch of one record
}

// SessionClose detaches a connection from its session.
type SessionClose struct {
	PublishWill   bool
	ExpirySeconds uint32
	Flushed       bool   // no message of the connection can be appended any more, so it needs no fence
	Reason        string // for the disconnection event
	// GraceSeconds is set if maintenance has ended the connection. The will waits at least so long, and any new connection
	// discards it.
	GraceSeconds uint32
}

// SessionsUpdated is the response to [UpdateSessions].
type SessionsUpdated struct {
	Results []SessionResult // one for each change
	Lost    []uint64        // the connections of Renew that have lost their sessions

	// Fences has the epochs that the sender must open on a partition before it appends there for a connection that the
	// request has opened.
	Fences   []SessionPublisher
	Retained RetainedProgress // answers Retain
}

// SessionResult is the outcome of a [SessionChange].
type SessionResult struct {
	// Error says why nothing has changed. It has CodeConsumerFenced if the connection has lost the session, and CodeInUse
	// if Open has found the connection Holder on the live broker HolderBroker.
	Error        *Error
	Holder       uint64
	HolderBroker protocol.BrokerID

	Present bool   // Open has resumed a session
	State   []byte // of that session

	Refused []RefusedMessage
	Pending []PendingPartition // where the session's later messages must wait
	// SeparateID, unless it is empty, is the ID of the session that Open has attached, because another tenant had the client ID.
	// It needs level 9.
	SeparateID string
	// Generation grows whenever the session's partition may have lost changes. Only Open sets it.
	Generation uint32
}

// RefusedMessage is an element of [SessionChange.Publish] that its partition has refused.
type RefusedMessage struct {
	Index uint32
	Error Error
}

// EvictSession asks the addressed broker to end a connection and save its session. Only brokers send it.
type EvictSession struct {
	Connection uint64
	Deleted    bool // the session has been deleted, so there is nothing to save
	AwaitFlush bool // the sender uses [EvictSessionOK.Flushed], and waits long enough for it
}

// EvictSessionOK is the response to [EvictSession].
type EvictSessionOK struct {
	DiscardWill bool // the client had disconnected, although the coordinator may not know that yet
	Flushed     bool // see SessionClose
}

// ReadPartition reads committed records from the leader of a partition. Only brokers send it.
type ReadPartition struct {
	Topic      protocol.TopicID
	Partition  protocol.Partition
	From       protocol.Offset
	MaxBytes   uint32 // 0 asks only for the bounds
	WaitMillis uint32 // how long the leader may wait for a record at From

	// Pattern, unless it is empty, replaces From. It asks for the current records of the keys of a compacted partition
	// that match it and are at least FromKey.
	Pattern []byte
	FromKey []byte

	MoreKeys []string // further keys to look up while MaxBytes allows, if Pattern has no wildcards
	AtMillis uint64   // with MaxBytes 0, asks for the end that the partition had at that time, Unix ms

	// Filters allow the leader to answer with sparse batches that omit the records that match none of them. It may ignore them.
	Filters []KeyFilter

	// Uncommitted asks for the batches as they are stored, so that transactions leave no holes. They may reach beyond End.
	Uncommitted bool
}

// PartitionRecords is the response to [ReadPartition].
type PartitionRecords struct {
	Start, End protocol.Offset // the bounds of the partition
	Batches    []byte          // begin at Start if From is below it; a decoded one aliases the input

	// With a pattern, Batches is empty or one batch in key order, whose records have these offsets.
	Offsets []protocol.Offset
	Resume  []byte // the FromKey of the next page; nil if there is none

	MoreKeys uint32 // how many of the further keys were looked up; each one that exists adds a batch

	ScannedBytes uint64 // what was read to apply Filters; 0 if they were ignored

	Skipped *Skipped // only with Start and End

	// These answer a request for the current bounds alone.
	Unstable       uint64 // the number of offsets beyond End, which an open transaction holds back
	UnstableMillis uint64 // the age of the first of them
	LedMillis      uint64 // how long the leader has led, which is at most the age of the partition
}

func (m *UpdateSessions) fields(c *mpack.Codec) {
	mpack.Uint(c, &m.Partition)
	mpack.Uint(c, &m.Broker)
	mpack.Slice(c, &m.Renew, unlimited, mpack.Uint)
	mpack.Slice(c, &m.Changes, unlimited, nested)
	c.Message(m.Publisher.fields)
	mpack.Optional(c, &m.Retain, nested)
}

func (m *SessionPublisher) fields(c *mpack.Codec) {
	mpack.Uint(c, &m.Producer)
	mpack.Uint(c, &m.Epoch)
}

func (m *CopyRetained) fields(c *mpack.Codec) {
	mpack.Uint(c, &m.Topic)
	mpack.Uint(c, &m.Partition)
	c.Bool(&m.Start)
}

func (m *RetainedProgress) fields(c *mpack.Codec) {
	mpack.Uint(c, &m.Next)
	mpack.Uint(c, &m.Skipped)
}

func (m *PendingPartition) fields(c *mpack.Codec) {
	mpack.Uint(c, &m.Topic)
	mpack.Uint(c, &m.Partition)
	c.Bool(&m.Full)
}

func (m *SessionChange) fields(c *mpack.Codec) {
	c.String(&m.ID)
	mpack.Uint(c, &m.Connection)
	mpack.Uint(c, &m.Number)
	mpack.Optional(c, &m.Open, nested)
	c.Bytes(&m.State)
	mpack.Slice(c, &m.Publish, unlimited, nested)
	mpack.Optional(c, &m.Close, nested)
	c.Bool(&m.Poll)
	c.Bool(&m.Partial)
}

func (m *SessionOpen) fields(c *mpack.Codec) {
	c.String(&m.Owner)
	c.Bool(&m.Clean)
	mpack.Uint(c, &m.ExpirySeconds)
	mpack.Optional(c, &m.Will, nested)
	mpack.Uint(c, &m.Replace)
	c.Bool(&m.DiscardWill)
	c.String(&m.Address)
	c.Bool(&m.ReplacedFlushed)
}

func (m *SessionWill) fields(c *mpack.Codec) {
	c.String(&m.Topic)
	c.Bytes(&m.Record)
	mpack.Uint(c, &m.DelaySeconds)
	mpack.Uint(c, &m.ExpirySeconds)
	c.String(&m.Author)
}

func (m *SessionMessage) fields(c *mpack.Codec) {
	mpack.Uint(c, &m.Topic)
	mpack.Uint(c, &m.Partition)
	c.Bytes(&m.Record)
}

func (m *SessionClose) fields(c *mpack.Codec) {
	c.Bool(&m.PublishWill)
	mpack.Uint(c, &m.ExpirySeconds)
	c.Bool(&m.Flushed)
	c.String(&m.Reason)
	mpack.Uint(c, &m.GraceSeconds)
}

func (m *SessionsUpdated) fields(c *mpack.Codec) {
	mpack.Slice(c, &m.Results, unlimited, nested)
	mpack.Slice(c, &m.Lost, unlimited, mpack.Uint)
	mpack.Slice(c, &m.Fences, unlimited, nested)
	c.Message(m.Retained.fields)
}

func (m *SessionResult) fields(c *mpack.Codec) {
	mpack.Optional(c, &m.Error, nested)
	mpack.Uint(c, &m.Holder)
	mpack.Uint(c, &m.HolderBroker)
	c.Bool(&m.Present)
	c.Bytes(&m.State)
	mpack.Slice(c, &m.Refused, unlimited, nested)
	mpack.Slice(c, &m.Pending, unlimited, nested)
	c.String(&m.SeparateID)
	mpack.Uint(c, &m.Generation)
}

func (m *RefusedMessage) fields(c *mpack.Codec) {
	mpack.Uint(c, &m.Index)
	c.Message(m.Error.fields)
}

func (m *EvictSession) fields(c *mpack.Codec) {
	mpack.Uint(c, &m.Connection)
	c.Bool(&m.Deleted)
	c.Bool(&m.AwaitFlush)
}

func (m *EvictSessionOK) fields(c *mpack.Codec) {
	c.Bool(&m.DiscardWill)
	c.Bool(&m.Flushed)
}

func (m *ReadPartition) fields(c *mpack.Codec) {
	mpack.Uint(c, &m.Topic)
	mpack.Uint(c, &m.Partition)
	mpack.Uint(c, &m.From)
	mpack.Uint(c, &m.MaxBytes)
	mpack.Uint(c, &m.WaitMillis)
	c.Bytes(&m.Pattern)
	c.Bytes(&m.FromKey)
	mpack.Slice(c, &m.MoreKeys, unlimited, (*mpack.Codec).String)
	mpack.Uint(c, &m.AtMillis)
	mpack.Slice(c, &m.Filters, protocol.MaxKeyFilters, nested)
	c.Bool(&m.Uncommitted)
}

func (m *PartitionRecords) fields(c *mpack.Codec) {
	mpack.Uint(c, &m.Start)
	mpack.Uint(c, &m.End)
	c.View(&m.Batches)
	mpack.Slice(c, &m.Offsets, unlimited, mpack.Uint)
	c.Bytes(&m.Resume)
	mpack.Uint(c, &m.MoreKeys)
	mpack.Uint(c, &m.ScannedBytes)
	mpack.Optional(c, &m.Skipped, nested)
	mpack.Uint(c, &m.Unstable)
	mpack.Uint(c, &m.UnstableMillis)
	mpack.Uint(c, &m.LedMillis)
}
