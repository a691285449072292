package wire

import (
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/internal/mpack"
)

// maxJobs bounds the messages of one Jobs frame and the items of one Settle.
const maxJobs = protocol.MaxBatchRecords

// WorkOpen begins a work stream: the worker is handed messages of all partitions of a topic that the addressed broker leads, now or later.
type WorkOpen struct {
	Topic        protocol.TopicID
	Subscription string
	Worker       string            // for people: names need not differ
	Broker       protocol.BrokerID // another one relays the stream to it
	From         From              // where a subscription begins that is new
	Want         uint32            // how many messages may be handed out; Settle adds more
	Policy       *Policy           // nil: that of before, or the defaults
	Instance     uint64            // tells workers apart, also after they came back; 0: not told
	Again        bool              // a broker has accepted this worker before: its policy counts only where the subscription has none
	Starts       bool              // the worker reports BegunText and observes Jobs.Confirm
}

// Policy is how a shared subscription treats its messages. It is kept with the subscription, and the newest that a worker brings counts.
type Policy struct {
	LeaseMillis    uint32 // how long a worker that is silent keeps a message; 0: DefaultLease
	Ordered        bool   // messages with the same key go out one after the other
	MaxAttempts    uint32 // after so many a message has ended; 0: no limit
	MinDelayMillis uint32 // before the second attempt; it doubles with each
	MaxDelayMillis uint32 // and does not grow beyond
	DeadLetterTo   string // topic that gets what was rejected or tried too often; "": none
	Author         string // identity on whose behalf dead letters are written; brokers set it, unless an administrator does
}

// WorkOpenOK accepts a worker.
type WorkOpenOK struct {
	LeaseMillis uint32 // in effect; the worker extends the leases of what it still has in time
}

// Jobs hands messages of one partition to a worker. They were appended together, and come as one batch that has only them.
type Jobs struct {
	Partition protocol.Partition
	Lease     protocol.Lease
	Offsets   []protocol.Offset // of the batch's records, in order
	Attempts  []uint32          // which attempt this is, from 1
	Batch     []byte            // stamped with offset of the first, leader epoch and append time; it has no producer
	Confirm   bool              // the worker begins each message only after the leader has answered a VerdictExtend with StartText
}

// Verdict is what a worker says of messages. Never renumber.
type Verdict uint8

// The verdicts.
const (
	VerdictAck    Verdict = 1 // done
	VerdictNack   Verdict = 2 // another attempt in Millis, or when the policy says: NoMillis; Text may say why
	VerdictReturn Verdict = 3 // it was not begun: the attempt does not count
	VerdictReject Verdict = 4 // another attempt is no use; Text says why
	VerdictExtend Verdict = 5 // it is still at work: the lease ends Millis from now, or after the policy's time: NoMillis
	VerdictPark   Verdict = 6 // it and all messages with the key Text wait until somebody wakes the key, at most Millis, or NoMillis
	// VerdictForward ends a message as done and sends it on, once: Text is TOPIC or TOPIC/PARTITION.
	VerdictForward Verdict = 7
)

const (
	// NoMillis leaves a time to the policy, or to nobody.
	NoMillis uint64 = 1<<64 - 1
	// MaxVerdictText bounds Settlement.Text.
	MaxVerdictText = 255
	// StartText is the Text of a VerdictExtend that asks to begin an attempt, and BegunText that of one that reports that it has begun.
	// They are no verdicts of their own, because a leader of the previous release would refuse those.
	StartText = "start"
	BegunText = "begun"
)

// Settle is what a worker says of messages that it has.
type Settle struct {
	Want  uint32 // so many more may be handed out
	Items []Settlement
	// Named are partitions of which the worker has settled or extended, on this stream and under their leader of now, all messages that it has. Others
	// that it was to get never arrived: somebody else may have them.
	Named  []protocol.Partition
	Commit bool // somebody waits for the Settled: commit now
}

// Settlement is the verdict on messages in a row that were handed out by the same lease.
type Settlement struct {
	Partition protocol.Partition
	From      protocol.Offset
	Count     uint32
	Lease     protocol.Lease
	Verdict   Verdict
	Millis    uint64
	Text      string
}

// Settled says that more Settle frames with items, in their order, are committed.
type Settled struct {
	Frames uint32
	Stale  []StaleJobs // what did not count
}

// StaleJobs are messages in a row on which a verdict did not count.
type StaleJobs struct {
	Partition protocol.Partition
	From      protocol.Offset
	Count     uint32
	Lease     protocol.Lease
	// Code is protocol.CodeStaleActivation if the lease had ended: another worker may have the messages. With any other the verdict is to be
	// given again, to the leader that there is then.
	Code protocol.Code
}

// WakeKeys makes the parked messages of keys ready on all partitions that the addressed broker leads.
type WakeKeys struct {
	Topic        protocol.TopicID
	Subscription string
	Keys         []string
}

// WakeKeysOK says that it is committed.
type WakeKeysOK struct {
	Woken uint32 // keys that were parked
	// Partitions are those that the broker leads: none of the keys is parked there any more.
	Partitions []protocol.Partition
	Shared     bool // one of them has the shared subscription
}

// Append appends the encoded message to dst.
func (m *WorkOpen) Append(dst []byte) []byte { return encode(dst, m.fields) }

// Decode replaces m by the message in b.
func (m *WorkOpen) Decode(b []byte) error {
	*m = WorkOpen{}
	return decode("WorkOpen", b, m.fields)
}

func (m *WorkOpen) fields(c *mpack.Codec) {
	mpack.Uint(c, &m.Topic)
	c.String(&m.Subscription)
	c.String(&m.Worker)
	mpack.Uint(c, &m.Broker)
	c.Message(m.From.fields)
	mpack.Uint(c, &m.Want)
	mpack.Optional(c, &m.Policy, nested)
	mpack.Uint(c, &m.Instance)
	c.Bool(&m.Again)
	c.Bool(&m.Starts)
}

// Append appends the encoded message to dst.
func (m *Policy) Append(dst []byte) []byte { return encode(dst, m.fields) }

// Decode replaces m by the message in b.
func (m *Policy) Decode(b []byte) error {
	*m = Policy{}
	return decode("Policy", b, m.fields)
}

func (m *Policy) fields(c *mpack.Codec) {
	mpack.Uint(c, &m.LeaseMillis)
	c.Bool(&m.Ordered)
	mpack.Uint(c, &m.MaxAttempts)
	mpack.Uint(c, &m.MinDelayMillis)
	mpack.Uint(c, &m.MaxDelayMillis)
	c.String(&m.DeadLetterTo)
	c.String(&m.Author)
}

// Append appends the encoded message to dst.
func (m *WorkOpenOK) Append(dst []byte) []byte { return encode(dst, m.fields) }

// Decode replaces m by the message in b.
func (m *WorkOpenOK) Decode(b []byte) error {
	*m = WorkOpenOK{}
	return decode("WorkOpenOK", b, m.fields)
}

func (m *WorkOpenOK) fields(c *mpack.Codec) {
	mpack.Uint(c, &m.LeaseMillis)
}

// Append appends the encoded message to dst.
func (m *Jobs) Append(dst []byte) []byte { return encode(dst, m.fields) }

// Decode replaces m by the message in b. Batch shares its memory.
func (m *Jobs) Decode(b []byte) error {
	*m = Jobs{}
	return decode("Jobs", b, m.fields)
}

func (m *Jobs) fields(c *mpack.Codec) {
	mpack.Uint(c, &m.Partition)
	mpack.Uint(c, &m.Lease)
	mpack.Slice(c, &m.Offsets, maxJobs, mpack.Uint)
	mpack.Slice(c, &m.Attempts, maxJobs, mpack.Uint)
	c.View(&m.Batch)
	c.Bool(&m.Confirm)
}

// Append appends the encoded message to dst.
func (m *Settle) Append(dst []byte) []byte { return encode(dst, m.fields) }

// Decode replaces m by the message in b.
func (m *Settle) Decode(b []byte) error {
	*m = Settle{}
	return decode("Settle", b, m.fields)
}

func (m *Settle) fields(c *mpack.Codec) {
	mpack.Uint(c, &m.Want)
	mpack.Slice(c, &m.Items, maxJobs, nested)
	mpack.Slice(c, &m.Named, protocol.MaxPartitions, mpack.Uint)
	c.Bool(&m.Commit)
}

func (m *Settlement) fields(c *mpack.Codec) {
	mpack.Uint(c, &m.Partition)
	mpack.Uint(c, &m.From)
	mpack.Uint(c, &m.Count)
	mpack.Uint(c, &m.Lease)
	mpack.Uint(c, &m.Verdict)
	mpack.Uint(c, &m.Millis)
	c.String(&m.Text)
}

// Append appends the encoded message to dst.
func (m *Settled) Append(dst []byte) []byte { return encode(dst, m.fields) }

// Decode replaces m by the message in b.
func (m *Settled) Decode(b []byte) error {
	*m = Settled{}
	return decode("Settled", b, m.fields)
}

func (m *Settled) fields(c *mpack.Codec) {
	mpack.Uint(c, &m.Frames)
	mpack.Slice(c, &m.Stale, maxJobs, nested)
}

func (m *StaleJobs) fields(c *mpack.Codec) {
	mpack.Uint(c, &m.Partition)
	mpack.Uint(c, &m.From)
	mpack.Uint(c, &m.Count)
	mpack.Uint(c, &m.Lease)
	mpack.Uint(c, &m.Code)
}

func (m *WakeKeys) fields(c *mpack.Codec) {
	mpack.Uint(c, &m.Topic)
	c.String(&m.Subscription)
	mpack.Slice(c, &m.Keys, maxJobs, (*mpack.Codec).String)
}

func (m *WakeKeysOK) fields(c *mpack.Codec) {
	mpack.Uint(c, &m.Woken)
	mpack.Slice(c, &m.Partitions, protocol.MaxPartitions, mpack.Uint)
	c.Bool(&m.Shared)
}
