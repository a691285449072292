package batch

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"math"
	"slices"

	"github.com/trunkline/trunkline/protocol"
)

// Positions of the fields in the header of a Kafka record batch. Its length counts from kafkaPosLeaderEpoch, and its
// CRC32C covers everything from kafkaPosAttributes on.
const (
	kafkaPosBaseOffset    = 0
	kafkaPosLength        = 8
	kafkaPosLeaderEpoch   = 12
	kafkaPosMagic         = 16
	kafkaPosCRC           = 17
	kafkaPosAttributes    = 21
	kafkaPosLastDelta     = 23
	kafkaPosBaseTime      = 27
	kafkaPosMaxTime       = 35
	kafkaPosProducer      = 43
	kafkaPosProducerEpoch = 51
	kafkaPosBaseSequence  = 53
	kafkaPosCount         = 57
	kafkaHeaderSize       = 61
)

// The attributes of a Kafka record batch.
const (
	kafkaCodecMask     = 7
	kafkaLogAppendTime = 1 << 3
	kafkaTransactional = 1 << 4
	kafkaControl       = 1 << 5
)

const (
	kafkaMagic = 2
	// kafkaNone stands for a missing timestamp, leader epoch, producer, producer epoch, sequence, key or value.
	kafkaNone = -1
	// kafkaStart is where the Kafka batch begins in ours.
	kafkaStart = HeaderSize + sizePrefix
)

// KafkaSequences is the number at which Kafka's sequences wrap around to 0.
const KafkaSequences protocol.Sequence = 1 << 31

// HasKafkaSequence reports whether a Kafka client numbered the batch, so that its sequence restarts at 0 with each
// producer epoch, and wraps around. If the client has no producer ID, the broker numbers its batches under a named
// producer, by the native rules.
func (h *Header) HasKafkaSequence() bool { return h.Kafka && !h.Producer.Named() }

// KafkaOptions controls how [FromKafka] checks and wraps a batch.
type KafkaOptions struct {
	// MaxRecordBytes limits the key, value and headers of one record together. Zero means no limit.
	MaxRecordBytes int
	// LogAppendTime, unless it is zero, becomes the timestamp of every record. It is in Unix milliseconds.
	LogAppendTime int64
	// MaxCompressedRecordBytes limits the encoded size of one record of a compressed batch, as Kafka's
	// max.decompressed.message.bytes does. Zero means no limit.
	MaxCompressedRecordBytes int
	// Compression is the codec in which the batch is stored: uncompressed, gzip, snappy, lz4 or zstd. Any other value
	// keeps that of the producer.
	Compression string
	// Timestamps, unless it is nil or LogAppendTime is set, bounds the timestamps of the records that have one.
	Timestamps *TimeRange
}

// TimeRange is a range of timestamps in Unix milliseconds, including both ends.
type TimeRange struct{ Earliest, Latest int64 }

// Excludes reports whether a record has a timestamp, and that is outside the range.
func (r *TimeRange) Excludes(timestamp int64) bool {
	return timestamp != kafkaNone && (timestamp < r.Earliest || timestamp > r.Latest)
}

// ErrTimestampOutOfRange is wrapped by the error for a record outside [KafkaOptions.Timestamps].
var ErrTimestampOutOfRange = errors.New("the timestamp is out of range")

// FromKafka checks one Kafka record batch completely, and appends it to dst behind our header. The header has Kafka's
// producer ID, epoch and sequence, or zeros if the batch has no producer. Like Kafka's broker, it corrects the batch's
// maximum timestamp, and keeps a record's timestamp of -1, which means none. If some Kafka clients could not
// decompress the records, it compresses them again, by default with gzip. The code of an error tells what is wrong:
//
//   - CodeCorruptBatch: the length or the checksum, so the batch may have been damaged on its way.
//   - CodeInvalidRequest: anything else about the batch or its records. Sending it again does not help.
//   - CodeRecordTooLarge: a record exceeds the limit.
//   - CodeBatchTooLarge: the records would not fit in one native batch.
func FromKafka(dst, kafkaBatch []byte, opts KafkaOptions) ([]byte, error) {
	h, err := checkKafkaHeader(kafkaBatch, opts.LogAppendTime != 0)
	if err != nil {
		return dst, err
	}
	kafkaBatch, size, err := checkKafkaPayload(&h, kafkaBatch, &opts)
	if err != nil {
		return dst, err
	}
	be, start := binary.BigEndian, len(dst)
	dst = append(slices.Grow(dst, kafkaStart+len(kafkaBatch)), make([]byte, HeaderSize)...)
	dst = append(be.AppendUint32(dst, uint32(size)), kafkaBatch...)
	k := dst[start+kafkaStart:]
	if opts.LogAppendTime != 0 {
		h.FirstTimestamp, h.MaxTimestamp = opts.LogAppendTime, opts.LogAppendTime
		be.PutUint16(k[kafkaPosAttributes:], kafkaAttributes(k)|kafkaLogAppendTime)
	}
	if opts.LogAppendTime != 0 || int64(be.Uint64(k[kafkaPosMaxTime:])) != h.MaxTimestamp {
		be.PutUint64(k[kafkaPosMaxTime:], uint64(h.MaxTimestamp))
		sealKafka(k)
	}
	writeHeader(dst[start:], &h)
	return dst, nil
}

// KafkaBaseTimestamp returns the first timestamp that a producer has given to a batch which [FromKafka] has accepted.
func KafkaBaseTimestamp(kafkaBatch []byte) int64 {
	return int64(binary.BigEndian.Uint64(kafkaBatch[kafkaPosBaseTime:]))
}

func kafkaAttributes(k []byte) uint16 { return binary.BigEndian.Uint16(k[kafkaPosAttributes:]) }

func kafkaChecksum(k []byte) uint32 { return crc32.Checksum(k[kafkaPosAttributes:], castagnoli) }

func invalid(format string, args ...any) *protocol.Error {
	return protocol.Errorf(protocol.CodeInvalidRequest, format, args...)
}

func tooLarge(format string, args ...any) *protocol.Error {
	return protocol.Errorf(protocol.CodeBatchTooLarge, format, args...)
}

// checkKafkaFraming verifies that k is exactly one intact batch.
func checkKafkaFraming(k []byte) error {
	be := binary.BigEndian
	if len(k) > kafkaPosMagic && k[kafkaPosMagic] != kafkaMagic { // older formats have it in the same place
		return invalid("the batch has message format %d, but only format %d (Kafka 0.11 and later) is supported", k[kafkaPosMagic], kafkaMagic)
	}
	if len(k) == 0 {
		return invalid("there is no batch")
	}
	if len(k) < kafkaHeaderSize {
		return corrupt("the header of a Kafka batch needs %d bytes, got %d", kafkaHeaderSize, len(k))
	}
	switch length := kafkaPosLeaderEpoch + int64(be.Uint32(k[kafkaPosLength:])); {
	case length > int64(len(k)) || length < kafkaHeaderSize:
		return corrupt("batch length %d, but %d bytes are there", length, len(k))
	case length < int64(len(k)):
		return invalid("%d bytes follow the batch, but a request may have only one batch for a partition", int64(len(k))-length)
	case kafkaStart+length > protocol.MaxBatchBytesLimit:
		return tooLarge("batch of %d bytes, at most %d are allowed", length, protocol.MaxBatchBytesLimit-kafkaStart)
	}
	if want, got := be.Uint32(k[kafkaPosCRC:]), kafkaChecksum(k); want != got {
		return corrupt("the batch's CRC is %08x, its header says %08x", got, want)
	}
	return nil
}

// checkKafkaHeader returns our header for the Kafka batch k, without the timestamps.
func checkKafkaHeader(k []byte, logAppendTime bool) (Header, error) {
	if err := checkKafkaFraming(k); err != nil {
		return Header{}, err
	}
	be, attributes := binary.BigEndian, kafkaAttributes(k)
	count, lastDelta := int32(be.Uint32(k[kafkaPosCount:])), int32(be.Uint32(k[kafkaPosLastDelta:]))
	switch {
	case attributes&kafkaControl != 0:
		return Header{}, invalid("a client cannot write a control batch")
	case attributes&kafkaTransactional != 0 && int64(be.Uint64(k[kafkaPosProducer:])) <= 0:
		return Header{}, invalid("a transactional batch needs a producer ID")
	case attributes&kafkaLogAppendTime != 0 && !logAppendTime:
		return Header{}, invalid("a producer cannot set the timestamp type LogAppendTime")
	case count <= 0 || lastDelta != count-1:
		return Header{}, invalid("the batch has %d records, and its last offset delta is %d", count, lastDelta)
	case count > protocol.MaxBatchRecords:
		return Header{}, tooLarge("batch of %d records, at most %d are allowed", count, protocol.MaxBatchRecords)
	}
	h := Header{Kafka: true, Transactional: attributes&kafkaTransactional != 0, Count: uint32(count)}
	if id := int64(be.Uint64(k[kafkaPosProducer:])); id > 0 { // no producer is ever given the ID 0
		epoch, sequence := int16(be.Uint16(k[kafkaPosProducerEpoch:])), int32(be.Uint32(k[kafkaPosBaseSequence:]))
		if epoch < 0 || sequence < 0 {
			return Header{}, invalid("the batch of producer %d has epoch %d and sequence %d", id, epoch, sequence)
		}
		h.Producer, h.ProducerEpoch, h.BaseSequence = protocol.ProducerID(id), protocol.ProducerEpoch(epoch), protocol.Sequence(sequence)
	}
	return h, nil
}

// checkKafkaPayload checks the records of k and sets the timestamps of h. It returns the batch to store, which is k if
// that is portable, and the records' uncompressed size.
func checkKafkaPayload(h *Header, k []byte, opts *KafkaOptions) (_ []byte, size int, err error) {
	records := k[kafkaHeaderSize:]
	codec := kafkaAttributes(k) & kafkaCodecMask
	if codec == codecNone {
		opts.MaxCompressedRecordBytes = 0
	} else {
		buf := recordBuffers.Get().(*[]byte)
		defer recordBuffers.Put(buf)
		switch records, err = decompress(*buf, codec, records, protocol.MaxBatchBytesLimit); {
		case errors.Is(err, errOverLimit):
			return nil, 0, tooLarge("the batch decompresses to more than %d bytes", protocol.MaxBatchBytesLimit)
		case err != nil:
			return nil, 0, invalid("the batch cannot be decompressed: %v", err)
		}
		*buf = records
	}
	r := newKafkaReader(k, records)
	if opts.LogAppendTime != 0 {
		r.baseTime, r.fixedTime = opts.LogAppendTime, true
	}
	if err := checkKafkaRecords(h, &r, opts); err != nil {
		return k, len(records), err
	}
	wanted, prescribed := codecsByName[opts.Compression]
	switch {
	case (!prescribed || wanted == codec) && portable(k, len(records)):
		return k, len(records), nil
	case !prescribed:
		wanted = codecGzip
	}
	k = appendRecoded(nil, k, records, wanted)
	return k, len(records), checkKafkaFraming(k) // it may have grown
}

// checkKafkaRecords reads all records without allocating, and sets the timestamps of h.
func checkKafkaRecords(h *Header, r *kafkaReader, opts *KafkaOptions) error {
	h.MaxTimestamp = math.MinInt64
	total := 0
	for i := range h.Count {
		var record Record
		encoded := r.rest
		content, headersSize, err := r.read(&record, i, false)
		if err != nil {
			return invalid("record %d of %d: %v", i, h.Count, err)
		}
		if most := opts.MaxRecordBytes; most > 0 && content > most {
			return protocol.Errorf(protocol.CodeRecordTooLarge, "record %d has %d bytes, at most %d are allowed", i, content, most)
		}
		if most := opts.MaxCompressedRecordBytes; most > 0 {
			if size, _ := binary.Varint(encoded); size > int64(most) {
				return invalid("record %d decompresses to %d bytes, and max.decompressed.message.bytes allows %d", i, size, most)
			}
		}
		if t, within := record.Timestamp, opts.Timestamps; within != nil && !r.fixedTime && within.Excludes(t) {
			return fmt.Errorf("%w: %w", ErrTimestampOutOfRange,
				invalid("the timestamp %d of record %d is out of range: it should be within [%d, %d]", t, i, within.Earliest, within.Latest))
		}
		if i == 0 {
			h.FirstTimestamp = record.Timestamp
		}
		h.MaxTimestamp = max(h.MaxTimestamp, record.Timestamp)
		total += EncodedSize(&record) + headersSize
	}
	if len(r.rest) != 0 {
		return invalid("%d bytes follow the last of %d records", len(r.rest), h.Count)
	}
	if total > MaxSparseRecordBytes {
		return tooLarge("the records take %d bytes in the native format, at most %d are allowed", total, MaxSparseRecordBytes)
	}
	return nil
}
