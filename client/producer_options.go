package client

import (
	"fmt"
	"time"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
)

// ProducerOption configures a Producer.
type ProducerOption func(*producerConfig)

type producerConfig struct {
	headroom        int // bytes that a record may have above the cluster's limit
	name            string
	linger          time.Duration
	batchBytes      int
	compression     Compression
	partitioner     Partitioner
	maxInFlight     int
	bufferBytes     int
	maxBlock        time.Duration
	deliveryTimeout time.Duration
}

// WithProducerName makes the producer a named one: it fences the producer that had the name before and
// continues its sequence. Names follow the rules of topic names.
//
// Give a name to a job, not to each of its runs: a partition remembers 10 000 names. When more come, it forgets those that were not used
// for a day, and their sequences begin at 0 again.
func WithProducerName(name string) ProducerOption { return func(c *producerConfig) { c.name = name } }

// WithLinger sets how long a record given to Send may wait for company in its batch while another batch of
// its partition is owed an answer. Publish never waits, and a full batch goes out at once. Default 1 ms; 0 sends
// as soon as a batch may be in flight.
func WithLinger(d time.Duration) ProducerOption { return func(c *producerConfig) { c.linger = d } }

// WithBatchBytes bounds a batch before compression. Default 256 KiB, and less under a quota; a larger record goes alone.
func WithBatchBytes(n int) ProducerOption { return func(c *producerConfig) { c.batchBytes = n } }

// WithCompression sets how batches are compressed. Default AutoCompression.
func WithCompression(k Compression) ProducerOption {
	return func(c *producerConfig) { c.compression = k }
}

// WithPartitioner replaces the default: by hash of the key, in turn without a key.
func WithPartitioner(p Partitioner) ProducerOption {
	return func(c *producerConfig) { c.partitioner = p }
}

// WithMaxInFlight bounds the unacknowledged batches of a partition, 1 to 64. Default 16.
func WithMaxInFlight(n int) ProducerOption { return func(c *producerConfig) { c.maxInFlight = n } }

// WithBufferBytes bounds the records without a result of one partition. At the bound Publish and Send
// wait. It counts per partition so that one without a leader does not block the others. Default 8 MiB.
func WithBufferBytes(n int) ProducerOption { return func(c *producerConfig) { c.bufferBytes = n } }

// WithMaxBlock bounds how long Publish and Send wait for room in the buffer; then the record is NotAppended, with ErrBusy. Whoever
// has more to send than the cluster takes should set it: records that waited until their deadline are of no use to anybody, and
// keep newer ones from being sent in time. Negative: they do not wait. Default 0: they wait until their context ends.
func WithMaxBlock(d time.Duration) ProducerOption { return func(c *producerConfig) { c.maxBlock = d } }

// WithHeaderRoom lets records exceed the cluster's record limit by 2 KiB, which brokers tolerate. It is for programs that copy or restore
// records: a dead letter is larger than the original by the headers that the broker added.
func WithHeaderRoom() ProducerOption { return func(c *producerConfig) { c.headroom = 2 << 10 } }

// WithDeliveryTimeout bounds how long a record waits for its batch, after which it is NotAppended, and then how long the producer goes on trying
// to get the batch acknowledged. After that the batch has the outcome Unknown and, since its place in the sequence is open, the partition goes on
// under a new identity (an anonymous producer) or not at all (a named one: ErrPoisoned). Default 0: it
// tries until the producer is closed.
func WithDeliveryTimeout(d time.Duration) ProducerOption {
	return func(c *producerConfig) { c.deliveryTimeout = d }
}

func (c *producerConfig) validate(maxBatch, maxInFlight int) error {
	switch {
	case c.name != "" && !protocol.ValidName(c.name):
		return protocol.Errorf(protocol.CodeInvalidName, "producer name %q", c.name)
	case c.linger < 0:
		return fmt.Errorf("linger %v is negative", c.linger)
	case c.batchBytes < 1:
		return fmt.Errorf("batch bytes %d, at least 1", c.batchBytes)
	case c.maxInFlight < 1 || c.maxInFlight > protocol.MaxInFlightBatches:
		return fmt.Errorf("max in flight %d, allowed are 1 to %d: partitions remember no more to "+
			"recognise repeats", c.maxInFlight, protocol.MaxInFlightBatches)
	case c.bufferBytes < 1:
		return fmt.Errorf("buffer bytes %d, at least 1", c.bufferBytes)
	case c.compression > S2 && c.compression != AutoCompression:
		return fmt.Errorf("unknown compression %d", c.compression)
	case c.deliveryTimeout < 0:
		return fmt.Errorf("delivery timeout %v is negative", c.deliveryTimeout)
	}
	// Room for the batch's header and the rounding of its parts.
	c.batchBytes = min(c.batchBytes, maxBatch-batch.HeaderSize)
	c.maxInFlight = min(c.maxInFlight, maxInFlight)
	return nil
}
