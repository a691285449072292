package client

import (
	"slices"
	"strconv"
	"time"

	"github.com/trunkline/trunkline/internal/clocks"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/attr"
	"github.com/trunkline/trunkline/protocol/batch"
)

// Header is a key/value pair attached to a record.
type Header struct {
	Key   string
	Value []byte
}

// Record is the unit of data that producers publish and consumers receive.
//
// The producer retains Key, Value and Headers until the record has a result. Do not modify them before then.
type Record struct {
	Key       []byte
	Value     []byte
	Headers   []Header
	Timestamp time.Time // millisecond precision; defaults to the time of the call

	// The following fields control delivery to the workers of shared subscriptions, with millisecond precision. Readers
	// and exclusive subscriptions receive the record immediately. If the delay is at least the topic's retention, the
	// record may be removed before it is due; such a record is rejected.
	DeliverAt    time.Time     // earliest delivery time; zero means immediately
	DeliverAfter time.Duration // delay from the call, overriding DeliverAt; a received message has only DeliverAt
	ExpiresAt    time.Time     // the record is not delivered from this time on; zero means no expiry
	// ExpiresAfter is the time to live from the call, and overrides ExpiresAt. A received message has only ExpiresAt.
	ExpiresAfter time.Duration
	Priority     Priority // order among the records that are waiting; also the class under overload
	// ReceiptTo is the topic that receives the outcome when workers have finished with the record. If it does not exist,
	// or the client has no right to it, the broker refuses the record and the others of its batch.
	ReceiptTo string

	// Partition, if non-nil, is the partition to publish to; see [OnPartition]. It is nil in a received message.
	Partition *protocol.Partition
}

// OnPartition returns a value for Record.Partition.
func OnPartition(p int) *protocol.Partition {
	return new(protocol.Partition(p))
}

// Priority is a record's urgency. The zero value is the default, AtPriority(16), which states no priority, so the
// record gets the default of its publisher's identity; see [Priorities]. To state 16, set the header [attr.Priority].
type Priority struct{ step uint8 } // offset from the default, modulo 256

// AtPriority returns a value for Record.Priority. Levels range from 0, the most urgent, to 31.
func AtPriority(level uint8) Priority { return Priority{level - attr.DefaultPriority} }

// Level returns the level that was passed to [AtPriority].
func (p Priority) Level() uint8 { return p.step + attr.DefaultPriority }

// String returns the level in decimal.
func (p Priority) String() string { return strconv.Itoa(int(p.Level())) }

// Receipt gives the location of a committed record.
type Receipt struct {
	Partition protocol.Partition
	Offset    protocol.Offset
	Epoch     protocol.Epoch   // epoch of the leader that acknowledged the record
	Duplicate bool             // an earlier attempt had already appended the record, at Offset
	TopicID   protocol.TopicID // 0 for a record of a transaction, whose offset is not known
}

// Message is a delivered record. On a compacted topic, a nil Value means that the key was deleted, and a record that
// has been compacted has no producer and no sequence number.
type Message struct {
	Record
	Topic         string
	Partition     protocol.Partition
	Offset        protocol.Offset
	Epoch         protocol.Epoch // epoch of the leader that appended the record
	AppendTime    time.Time      // from the leader's clock; monotonic within the partition
	ProducerID    protocol.ProducerID
	ProducerEpoch protocol.ProducerEpoch
	unreadable    uint32            // how many malformed records it is a placeholder for; it fills padding here
	Sequence      protocol.Sequence // position among the producer's records on this partition, from 0

	topicID    protocol.TopicID
	assignment *assignment // the activation it was delivered under; nil from a Reader
	// inTransaction is nil unless HandleBatch has lent the message. It has the offsets that the call must not acknowledge,
	// and is guarded by consumer.mu.
	inTransaction map[protocol.Offset]bool
}

// Activation returns the activation that [Rebalance] reported when the message's partition was assigned to the
// consumer. A message with an older activation was delivered before the partition was lost and reassigned. Activation
// returns 0 for a message from a [Reader].
func (m *Message) Activation() protocol.Activation {
	if m.assignment == nil {
		return 0
	}
	return m.assignment.assigned
}

// encode is encodeRecord, and makes a delay or a time to live independent of this machine's wall clock.
func (c *Client) encode(r *Record) (batch.Record, error) {
	b, err := encodeRecord(r, c.wall)
	if err == nil && (r.DeliverAfter != 0 || r.ExpiresAfter != 0) {
		if shift := c.steadyOffset(); shift != 0 {
			b.Headers = attr.WithShift(b.Headers, shift, shift)
		}
	}
	return b, err
}

// steadyOffset returns the milliseconds by which the brokers' steady clock is ahead of this machine's wall clock. It is
// 0 if they agree, or if the brokers do not tell.
func (c *Client) steadyOffset() int64 {
	clock := c.cluster.Clock()
	if !clock.Steady {
		return 0
	}
	return clocks.Pair{Wall: c.wall().UnixMilli(), Steady: clock.Latest(time.Now()).UnixMilli()}.Offset()
}

// encodeRecord converts a record; the result shares the record's memory.
func encodeRecord(r *Record, wall func() time.Time) (batch.Record, error) {
	t := r.Timestamp
	if t.IsZero() {
		t = wall()
	}
	b := batch.Record{Key: r.Key, Value: r.Value, Timestamp: t.UnixMilli()}
	if len(r.Headers) > 0 {
		b.Headers = make([]batch.HeaderField, len(r.Headers))
		for i, h := range r.Headers {
			b.Headers[i] = batch.HeaderField{Key: h.Key, Value: h.Value}
		}
	}
	if !r.isTimed() && r.Priority == (Priority{}) && r.ReceiptTo == "" {
		return b, nil
	}
	a := r.attributes(attr.Parse(b.Headers), wall)
	if err := a.Check(); err != nil {
		return batch.Record{}, err
	}
	// A stated priority overrides the default of the identity.
	stated := a.Priority == attr.DefaultPriority && attr.HasPriority(b.Headers)
	b.Headers = a.Set(b.Headers)
	if stated {
		b.Headers = append(b.Headers, attr.PriorityHeader(a.Priority))
	}
	if i := slices.IndexFunc(r.Headers, func(h Header) bool { return h.Key == attr.ClockShift }); i >= 0 {
		b.Headers = append(b.Headers, batch.HeaderField{Key: attr.ClockShift, Value: r.Headers[i].Value})
	}
	return b, nil
}

// isTimed reports whether the record has a delay or an expiry.
func (r *Record) isTimed() bool {
	delayed := !r.DeliverAt.IsZero() || r.DeliverAfter != 0
	return delayed || !r.ExpiresAt.IsZero() || r.ExpiresAfter != 0
}

// attributes returns the record's attributes, taking those that its fields do not set from its headers.
func (r *Record) attributes(headers attr.Attributes, wall func() time.Time) attr.Attributes {
	a, now := headers, wall().Add(time.Millisecond-1) // rounded up, so that the record is never due early
	switch {
	case r.DeliverAfter != 0:
		a.DeliverAt = millis(now.Add(r.DeliverAfter))
	case !r.DeliverAt.IsZero():
		a.DeliverAt = millis(r.DeliverAt)
	}
	switch {
	case r.ExpiresAfter != 0:
		a.ExpiresAt = millis(now.Add(r.ExpiresAfter))
	case !r.ExpiresAt.IsZero():
		a.ExpiresAt = millis(r.ExpiresAt)
	}
	if r.Priority != (Priority{}) {
		a.Priority = r.Priority.Level()
	}
	if r.ReceiptTo != "" {
		a.ReceiptTo = r.ReceiptTo
	}
	return a
}

// millis converts a time for a header. There 0 means none, so it refuses the start of 1970 and all earlier times.
func millis(t time.Time) int64 {
	if ms := t.UnixMilli(); ms != 0 {
		return ms
	}
	return -1
}

// decodeRecord converts b for the application, sharing its memory. Attributes that this package would reject remain
// headers, which an import can publish again. Conditions, leases and
// ownership concerned only the original write, and are left out.
func decodeRecord(b *batch.Record) Record {
	r := Record{Key: b.Key, Value: b.Value, Timestamp: time.UnixMilli(b.Timestamp)}
	headers := b.Headers
	if a := attr.Parse(headers); len(headers) > 0 && a.Check() == nil {
		headers = attr.Strip(headers)
		if a.DeliverAt != 0 {
			r.DeliverAt = time.UnixMilli(a.DeliverAt)
		}
		if a.ExpiresAt != 0 {
			r.ExpiresAt = time.UnixMilli(a.ExpiresAt)
		}
		r.Priority, r.ReceiptTo = AtPriority(a.Priority), a.ReceiptTo
	}
	if len(headers) > 0 {
		r.Headers = make([]Header, 0, len(headers))
	}
	for _, h := range headers {
		switch h.Key {
		case attr.IfRevision, attr.Lease, attr.ReleaseLease, attr.OwnsPrefix:
		default:
			r.Headers = append(r.Headers, Header{Key: h.Key, Value: h.Value})
		}
	}
	return r
}
