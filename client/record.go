package client

import (
	"strconv"
	"time"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/attr"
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

// Compression is how a producer compresses its batches. Brokers keep batches as they are.
type Compression uint8

// The compressions.
const (
	NoCompression Compression = 0
	Zstd          Compression = 1
	S2            Compression = 2
	// AutoCompression packs batches with S2 while that makes them smaller.
	AutoCompression Compression = 255
)
