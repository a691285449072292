package client

import (
	"strconv"
	"time"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/attr"
	"github.com/trunkline/trunkline/protocol/batch"
)

// Header is one named value beside a record.
type Header struct {
	Key   string
	Value []byte
}

// Record is what a producer publishes and a consumer receives.
//
// The producer keeps references to Key, Value and Headers until the record has its result: do not
// change them before.
type Record struct {
	Key       []byte
	Value     []byte
	Headers   []Header
	Timestamp time.Time // zero: the time of the call; kept in milliseconds

	// When workers of shared subscriptions get the record, in milliseconds; readers and other subscriptions get it at once.
	// Retention may remove a record whose delay is not shorter than it. If the cluster is in strict mode, such a record is refused.
	DeliverAt    time.Time     // not before; zero: at once
	DeliverAfter time.Duration // in place of DeliverAt: so long after the call; 0 in a message, which has DeliverAt
	ExpiresAt    time.Time     // not from then on; zero: they always may
	Priority     Priority      // which of those that wait they get first
	ReceiptTo    string        // topic that gets a record when workers are done with this one, saying how it ended

	// Partition forces the partition of a published record, see OnPartition. It is nil in a message.
	Partition *protocol.Partition
}

// OnPartition is for Record.Partition.
func OnPartition(p int) *protocol.Partition {
	return new(protocol.Partition(p))
}

// Priority is how urgent a record is. The zero value is the default, AtPriority(16).
type Priority struct{ step uint8 } // from the default, modulo 256

// AtPriority is for Record.Priority: 0, the most urgent, to 31.
func AtPriority(level uint8) Priority { return Priority{level - attr.DefaultPriority} }

// Level returns the number that AtPriority was given.
func (p Priority) Level() uint8 { return p.step + attr.DefaultPriority }

// String returns the level in decimal.
func (p Priority) String() string { return strconv.Itoa(int(p.Level())) }

// Receipt says where a committed record is.
type Receipt struct {
	Partition protocol.Partition
	Offset    protocol.Offset
	Epoch     protocol.Epoch // of the leader that acknowledged it
	Duplicate bool           // an earlier attempt was in the log already; Offset is where
}

// Message is a delivered record.
type Message struct {
	Record
	Topic         string
	Partition     protocol.Partition
	Offset        protocol.Offset
	Epoch         protocol.Epoch // of the leader that appended it
	AppendTime    time.Time      // by the leader's clock, monotonic within the partition
	ProducerID    protocol.ProducerID
	ProducerEpoch protocol.ProducerEpoch
	Sequence      protocol.Sequence // counts the producer's records on this partition from 0

	assignment *assignment // the activation it was delivered under; nil from a Reader
}

// Activation returns the one that Rebalance told when the consumer was assigned the message's partition: a message of another one was
// handed out before the partition went away and came back. It is 0 from a Reader.
func (m *Message) Activation() protocol.Activation {
	if m.assignment == nil {
		return 0
	}
	return m.assignment.assigned
}

// encodeRecord converts a record; the result shares the record's memory.
func encodeRecord(r *Record) (batch.Record, error) {
	t := r.Timestamp
	if t.IsZero() {
		t = time.Now()
	}
	b := batch.Record{Key: r.Key, Value: r.Value, Timestamp: t.UnixMilli()}
	if len(r.Headers) > 0 {
		b.Headers = make([]batch.HeaderField, len(r.Headers))
		for i, h := range r.Headers {
			b.Headers[i] = batch.HeaderField{Key: h.Key, Value: h.Value}
		}
	}
	if r.DeliverAt.IsZero() && r.DeliverAfter == 0 && r.ExpiresAt.IsZero() && r.Priority == (Priority{}) && r.ReceiptTo == "" {
		return b, nil
	}
	a := r.attributes(attr.Parse(b.Headers))
	if err := a.Check(); err != nil {
		return batch.Record{}, err
	}
	b.Headers = a.Set(b.Headers)
	return b, nil
}

// attributes returns what the record asks for, and what its headers do where it does not.
func (r *Record) attributes(headers attr.Attributes) attr.Attributes {
	a := headers
	switch {
	case r.DeliverAfter != 0:
		a.DeliverAt = millis(time.Now().Add(r.DeliverAfter).Add(time.Millisecond - 1)) // rounded up: never early
	case !r.DeliverAt.IsZero():
		a.DeliverAt = millis(r.DeliverAt)
	}
	if !r.ExpiresAt.IsZero() {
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

// millis returns a time for a header. There 0 says that none is given, so the first moment of 1970 is refused with all before it.
func millis(t time.Time) int64 {
	if ms := t.UnixMilli(); ms != 0 {
		return ms
	}
	return -1
}

// decodeRecord returns a record as the application gets it; it shares the memory of b. Attributes that this package would refuse stay headers,
// which encodable does not look at: whatever was received can be published again.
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
		r.Headers = make([]Header, len(headers))
	}
	for i, h := range headers {
		r.Headers[i] = Header{Key: h.Key, Value: h.Value}
	}
	return r
}
