package client

import (
	"fmt"
	"time"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/attr"
	"github.com/trunkline/trunkline/protocol/batch"
)

// defaultLinger is too short to matter to an urgent record.
const defaultLinger = time.Millisecond

// ProducerOption configures a Producer.
type ProducerOption func(*producerConfig)

type producerConfig struct {
	imports         bool
	confirmed       bool // the caller has just confirmed the topic with a broker
	keptByClient    bool // see Client.Publish
	headroom        int  // bytes that a record may have above the cluster's limit
	name            string
	linger          time.Duration
	batchBytes      int
	compression     Compression
	partitioner     Partitioner
	maxInFlight     int
	maxAlone        int           // the limit in flight for batches that cannot grow; 0 to use maxInFlight
	paced           bool          // see partitionProducer.pipeIsFull
	callerLinger    time.Duration // see partitionProducer.awaitsCallers; 0 for no wait
	deletionsFirst  bool          // see partitionProducer.yieldToDeletions
	bufferBytes     int
	maxBlock        time.Duration
	deliveryTimeout time.Duration
	overloadPolicy  OverloadPolicy
	priority        Priority
	freeKeyOptions  bool // see sizeAgainstLimit
	controlBytes    int  // records of up to this size are control traffic, which overload notices do not hold back
}

// WithProducerName makes the producer a named producer, which fences the previous producer with that name and continues
// its sequence. Names follow the same rules as topic names.
//
// Use one name per task rather than one per run. A partition remembers 10,000 names. Beyond that, it forgets names that
// have been unused for a day, and their sequences restart at 0.
func WithProducerName(name string) ProducerOption { return func(c *producerConfig) { c.name = name } }

// WithLinger sets how long Send waits to fill a batch while an earlier batch for the same partition is unacknowledged.
// Publish never lingers, and a full batch is sent immediately. The default is 1 ms. With 0, a batch is sent as soon as
// the in-flight limit allows. A linger above the default also ends with a record that is more urgent than the previous
// one.
func WithLinger(d time.Duration) ProducerOption { return func(c *producerConfig) { c.linger = d } }

// WithBatchBytes limits the size of a batch before compression. A larger record is sent in a batch of its own. The
// default is 256 KiB, and a quota may lower it.
func WithBatchBytes(n int) ProducerOption { return func(c *producerConfig) { c.batchBytes = n } }

// WithCompression sets how batches are compressed. The default is [AutoCompression].
func WithCompression(k Compression) ProducerOption {
	return func(c *producerConfig) { c.compression = k }
}

// WithPartitioner replaces the default partitioner, which hashes the key and rotates records without a key among the
// partitions.
func WithPartitioner(p Partitioner) ProducerOption {
	return func(c *producerConfig) { c.partitioner = p }
}

// WithMaxInFlight limits the number of unacknowledged batches per partition. The range is 1 to 64. By default,
// a partition has up to 16, or up to 64 full ones, and fewer large ones while they would only queue in the broker.
func WithMaxInFlight(n int) ProducerOption {
	return func(c *producerConfig) { c.maxInFlight, c.maxAlone, c.paced = n, 0, false }
}

// WithBufferBytes limits the memory of all records that await a result. A record counts with about 300 bytes more than
// its size. At the limit, Publish and Send block. The default is 32 MiB.
//
// One of several partitions takes at most half of what the others leave, and one that holds nothing may exceed
// the limit by a record, up to twice the limit in all. A partition without a leader therefore does not block the others.
// Once the producer has published several priorities, the less urgent ones leave up to a quarter of the buffer free.
func WithBufferBytes(n int) ProducerOption { return func(c *producerConfig) { c.bufferBytes = n } }

// WithMaxBlock limits how long Publish and Send wait for buffer space. After that, the record fails with [ErrBusy] and
// the outcome [NotAppended]. If d is negative, they do not wait. By default they wait until their context is done.
//
// Set it if the application may produce faster than the cluster accepts. Records that wait until their deadline are
// useless and keep newer ones from being sent in time.
func WithMaxBlock(d time.Duration) ProducerOption { return func(c *producerConfig) { c.maxBlock = d } }

// OverloadPolicy says what a producer does with the records that an overloaded broker asks it to hold back.
type OverloadPolicy uint8

// The overload policies.
const (
	// OverloadDelay makes Publish and Send wait, the least urgent classes longest. [WithMaxBlock] limits the wait.
	OverloadDelay OverloadPolicy = iota
	// OverloadFail makes Publish and Send fail at once with an [*OverloadError], which matches [ErrOverloaded].
	OverloadFail
)

// WithOverloadPolicy sets how the producer reduces its traffic while a broker is overloaded. The default is
// [OverloadDelay]. A record's priority is its class, and brokers hold back the least urgent classes first.
//
// A record that [OverloadFail] refuses uses no sequence number, and later records may pass. An application that needs
// every record in order must therefore retry before it continues.
func WithOverloadPolicy(p OverloadPolicy) ProducerOption {
	return func(c *producerConfig) { c.overloadPolicy = p }
}

// WithPriority sets the priority of the records that have none. AtPriority(16) is the zero value of [Priority], so it
// counts as none.
func WithPriority(p Priority) ProducerOption { return func(c *producerConfig) { c.priority = p } }

// WithHeaderRoom lets records exceed the cluster's record size limit by 2 KiB, which brokers tolerate. It is intended
// for programs that copy or restore records, because the headers that the broker adds make a dead letter larger than
// the original.
func WithHeaderRoom() ProducerOption { return func(c *producerConfig) { c.headroom = headerRoom } }

const headerRoom = 2 << 10

// WithImport is for copying records that a cluster has stored, which exceed the limits of native producers if they came
// from Kafka or MQTT clients. It allows records of up to 16 MiB if the client has the manage role on the topic.
// Otherwise the broker refuses a record above its limit.
func WithImport() ProducerOption { return func(c *producerConfig) { c.imports = true } }

// WithDeliveryTimeout limits how long a record waits to be put in a batch, after which it fails with [NotAppended], and
// then how long the producer retries that batch, after which it fails with [Unknown]. Because the latter leaves a gap
// in the sequence, an anonymous producer continues on that partition under a new identity, and a named producer fails
// there with [ErrPoisoned]. By default the producer retries until it is closed.
func WithDeliveryTimeout(d time.Duration) ProducerOption {
	return func(c *producerConfig) { c.deliveryTimeout = d }
}

func (c *producerConfig) validate(maxBatch, maxInFlight int) error {
	switch {
	case c.name != "" && !protocol.ValidName(c.name):
		return protocol.Errorf(protocol.CodeInvalidName, "invalid producer name %q", c.name)
	case c.linger < 0:
		return fmt.Errorf("linger %v is negative", c.linger)
	case c.batchBytes < 1:
		return fmt.Errorf("batch bytes %d: must be at least 1", c.batchBytes)
	case c.maxInFlight < 1 || c.maxInFlight > protocol.MaxInFlightBatches:
		return fmt.Errorf("max in flight %d: must be 1 to %d, the most batches for which a partition can "+
			"detect duplicates", c.maxInFlight, protocol.MaxInFlightBatches)
	case c.bufferBytes < 1:
		return fmt.Errorf("buffer bytes %d: must be at least 1", c.bufferBytes)
	case c.compression > S2 && c.compression != AutoCompression:
		return fmt.Errorf("unknown compression %d", c.compression)
	case c.overloadPolicy > OverloadFail:
		return fmt.Errorf("unknown overload policy %d", c.overloadPolicy)
	case c.priority.Level() > attr.LeastPriority:
		return fmt.Errorf("priority %v: must be 0 (most urgent) to %d", c.priority, attr.LeastPriority)
	case c.deliveryTimeout < 0:
		return fmt.Errorf("delivery timeout %v is negative", c.deliveryTimeout)
	}
	// A batch must fit in the cluster's limit together with its header.
	c.batchBytes = min(c.batchBytes, maxBatch-batch.HeaderSize)
	c.maxInFlight, c.maxAlone = min(c.maxInFlight, maxInFlight), min(c.maxAlone, maxInFlight)
	return nil
}
