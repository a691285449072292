package wire

import (
	"cmp"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/internal/mpack"
)

// maxJobs bounds the messages of one Jobs frame and the items of one Settle.
const maxJobs = protocol.MaxBatchRecords

// WorkOpen begins a work stream. The worker receives messages from every partition of the topic that the addressed
// broker leads, now or later.
type WorkOpen struct {
	Topic        protocol.TopicID
	Subscription string
	Worker       string            // a human-readable name, which need not be unique
	Broker       protocol.BrokerID // the addressed broker; any other one relays the stream to it
	From         From              // start position if the subscription is new
	Want         uint32            // how many messages the broker may deliver; Settle adds more
	Policy       *Policy           // nil keeps the existing policy, or the defaults
	Instance     uint64            // identifies the worker across reconnects; 0 if not given
	Again        bool              // a broker has accepted this worker before, so Policy applies only where none is set
	Starts       bool              // the worker reports BegunText and observes Jobs.Confirm
	OnlyFirst    bool              // the worker creates the subscription only if the topic has no other work queue
}

// Policy controls how a shared subscription delivers and retries messages. It is stored with the subscription. A worker
// changes only the fields that are not zero in its own.
type Policy struct {
	LeaseMillis    uint32 // how long an unresponsive worker keeps a message; 0 means DefaultLease
	Ordered        bool   // messages with the same key are delivered one at a time
	MaxAttempts    uint32 // a message ends after this many attempts; 0 means no limit
	MinDelayMillis uint32 // delay before the second attempt, which doubles with each further one
	MaxDelayMillis uint32 // upper bound of that delay
	DeadLetterTo   string // topic for rejected and exhausted messages, or protocol.DropDeadLetters; empty selects the default
	Author         string // identity on whose behalf dead letters are written; set by brokers or an administrator
	KeyPattern     string // records whose keys do not match it are done without being delivered; empty selects all
}

// Over returns a stored policy with the fields that are not zero in m. The author belongs to the dead-letter topic.
func (m *Policy) Over(stored Policy) Policy {
	p := Policy{
		LeaseMillis: cmp.Or(m.LeaseMillis, stored.LeaseMillis), Ordered: m.Ordered || stored.Ordered,
		MaxAttempts:    cmp.Or(m.MaxAttempts, stored.MaxAttempts),
		MinDelayMillis: cmp.Or(m.MinDelayMillis, stored.MinDelayMillis), MaxDelayMillis: cmp.Or(m.MaxDelayMillis, stored.MaxDelayMillis),
		DeadLetterTo: m.DeadLetterTo, Author: m.Author, KeyPattern: cmp.Or(m.KeyPattern, stored.KeyPattern),
	}
	if m.DeadLetterTo == "" {
		p.DeadLetterTo, p.Author = stored.DeadLetterTo, cmp.Or(m.Author, stored.Author)
	}
	return p
}

// WorkOpenOK accepts a worker.
type WorkOpenOK struct {
	LeaseMillis uint32 // the lease duration in effect; the worker must renew its leases in time
}

// Jobs delivers messages from one partition to a worker. They were appended together, and arrive as one batch that
// contains only them.
type Jobs struct {
	Partition protocol.Partition
	Lease     protocol.Lease
	Offsets   []protocol.Offset // offsets of the batch's records, in order
	Attempts  []uint32          // attempt number of each record, starting at 1
	Batch     []byte            // stamped with the first offset, leader epoch and append time; it has no producer
	Confirm   bool              // the worker begins each message only after the leader has answered a VerdictExtend with StartText
	// Backlog is one more than the most urgent priority that was still ready on the broker when it chose these messages.
	// It is 0 if no message was.
	Backlog uint8
}

// Verdict is a worker's decision about messages. The values must never change.
type Verdict uint8

// The verdicts.
const (
	VerdictAck    Verdict = 1 // the message is done
	VerdictNack   Verdict = 2 // retry after Millis, or by the policy if that is NoMillis; Text may give a reason
	VerdictReturn Verdict = 3 // the attempt was not started and does not count
	VerdictReject Verdict = 4 // do not retry; Text gives the reason
	VerdictExtend Verdict = 5 // renew the lease for Millis from now, or by the policy if that is NoMillis
	VerdictPark   Verdict = 6 // suspend all messages with the key Text until it is woken, or for at most Millis
	// VerdictForward marks a message as done and forwards it exactly once. Text is TOPIC or TOPIC/PARTITION.
	VerdictForward Verdict = 7
)

const (
	// NoMillis means that no duration is given, so the policy's applies or there is no limit.
	NoMillis uint64 = 1<<64 - 1
	// MaxVerdictText bounds Settlement.Text.
	MaxVerdictText = 255
	// StartText is the Text of a VerdictExtend that requests permission to start an attempt, and BegunText is the Text
	// of one that reports the start. They are not separate verdicts, because a leader running the previous release
	// would reject those.
	StartText = "start"
	BegunText = "begun"
)

// Settle carries a worker's verdicts on the messages that it holds.
type Settle struct {
	Want  uint32 // how many more messages the broker may deliver
	Items []Settlement
	// Named lists the partitions for which the worker has settled or extended every message that it holds, on this
	// stream and under the current leader. Any other messages sent to it never arrived and may go to another worker.
	Named  []protocol.Partition
	Commit bool // commit immediately, because a caller is waiting for the Settled
}

// Settlement is the verdict on consecutive messages that were delivered under the same lease.
type Settlement struct {
	Partition protocol.Partition
	From      protocol.Offset
	Count     uint32
	Lease     protocol.Lease
	Verdict   Verdict
	Millis    uint64
	Text      string
}

// Settled reports that further Settle frames with items have been committed, in order.
type Settled struct {
	Frames uint32
	Stale  []StaleJobs // the verdicts that were not applied
	// Drained withdraws the last Jobs.Backlog, because the broker has no ready message left.
	Drained bool
}

// StaleJobs identifies consecutive messages whose verdict was not applied.
type StaleJobs struct {
	Partition protocol.Partition
	From      protocol.Offset
	Count     uint32
	Lease     protocol.Lease
	// Code is [protocol.CodeStaleActivation] if the lease had expired, in which case another worker may have the
	// messages. With any other code, the worker must resend the verdict to the current leader.
	Code protocol.Code
}

// WakeKeys makes the parked messages of keys ready on all partitions that the addressed broker leads.
type WakeKeys struct {
	Topic        protocol.TopicID
	Subscription string
	Keys         []string
}

// WakeKeysOK reports that the keys have been woken and the change is committed.
type WakeKeysOK struct {
	Woken uint32 // how many of the keys were parked
	// Partitions lists the partitions that the broker leads. None of the keys is parked on them any more.
	Partitions []protocol.Partition
	Shared     bool // at least one of them has the shared subscription
}

// Append appends the encoded message to dst.
func (m *WorkOpen) Append(dst []byte) []byte { return encode(dst, m.fields) }

// Decode decodes b into m, replacing its contents.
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
	c.Bool(&m.OnlyFirst)
}

// Append appends the encoded message to dst.
func (m *Policy) Append(dst []byte) []byte { return encode(dst, m.fields) }

// Decode decodes b into m, replacing its contents.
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
	c.String(&m.KeyPattern)
}

// Append appends the encoded message to dst.
func (m *WorkOpenOK) Append(dst []byte) []byte { return encode(dst, m.fields) }

// Decode decodes b into m, replacing its contents.
func (m *WorkOpenOK) Decode(b []byte) error {
	*m = WorkOpenOK{}
	return decode("WorkOpenOK", b, m.fields)
}

func (m *WorkOpenOK) fields(c *mpack.Codec) {
	mpack.Uint(c, &m.LeaseMillis)
}

// Append appends the encoded message to dst.
func (m *Jobs) Append(dst []byte) []byte { return encode(dst, m.fields) }

// Decode decodes b into m, replacing its contents. Batch shares its memory.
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
	mpack.Uint(c, &m.Backlog)
}

// Append appends the encoded message to dst.
func (m *Settle) Append(dst []byte) []byte { return encode(dst, m.fields) }

// Decode decodes b into m, replacing its contents.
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

// Decode decodes b into m, replacing its contents.
func (m *Settled) Decode(b []byte) error {
	*m = Settled{}
	return decode("Settled", b, m.fields)
}

func (m *Settled) fields(c *mpack.Codec) {
	mpack.Uint(c, &m.Frames)
	mpack.Slice(c, &m.Stale, maxJobs, nested)
	c.Bool(&m.Drained)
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
