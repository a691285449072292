package batch

import (
	"encoding/binary"
	"math"
	"slices"
	"sync"

	"github.com/trunkline/trunkline/protocol"
)

// nativeBuilders holds the builders of AppendNative.
var nativeBuilders = sync.Pool{New: func() any { return NewBuilder(None) }}

// AppendNative appends the version 1 form of the batch b to dst, with the same stamp, producer and sequence. It is
// compressed with S2 if the Kafka batch was compressed, and may be much larger than b. A batch that is not in the Kafka
// format is appended as it is, and a marker becomes a sparse batch without records. An error means that b is damaged.
func AppendNative(dst, b []byte) ([]byte, error) {
	h, err := Check(b, protocol.MaxBatchBytesLimit)
	if err != nil {
		return dst, err
	}
	if !h.Kafka {
		return append(dst, b...), nil
	}
	if h.Control {
		return AppendEmpty(dst, &h), nil
	}
	buf := recordBuffers.Get().(*[]byte)
	defer recordBuffers.Put(buf)
	builder := nativeBuilders.Get().(*Builder)
	defer nativeBuilders.Put(builder)
	builder.Reset()
	builder.Pack(None)
	if kafkaAttributes(b[kafkaStart:])&kafkaCodecMask != codecNone {
		builder.Pack(S2)
		*buf = slices.Grow((*buf)[:0], int(h.Unpacked(b)))
	}
	it, err := kafkaRecords(&h, b, *buf)
	if err != nil {
		return dst, err
	}
	for r, ok := it.Next(); ok; r, ok = it.Next() {
		if err := builder.Add(r); err != nil {
			return dst, err
		}
	}
	if err := it.Err(); err != nil {
		return dst, err
	}
	start := len(dst)
	if dst, err = builder.Build(dst, h.Producer, h.ProducerEpoch, h.BaseSequence); err == nil {
		Stamp(dst[start:], h.BaseOffset, h.Epoch, h.AppendTime)
	}
	return dst, err
}

// AppendKafka appends the stored batch b to dst as Kafka record batches that cover the same offsets. There is one,
// unless a sparse batch covers more offsets than Kafka's 31 bits can count. An error means that b is damaged.
//
// A Kafka batch gets its base offset and leader epoch, and is decompressed if some clients could not do that. Any other
// batch is converted, and has no producer. It is not compressed, because several Kafka clients need an extra library
// for every codec but gzip, so it may be much larger than b; see [Header.KafkaSize]. Brokers store native batches
// without decoding them, so the error may also say that the producer wrote records that cannot be decoded.
func AppendKafka(dst, b []byte) ([]byte, error) { return AppendKafkaTyped(dst, b, false) }

// AppendKafkaTyped is [AppendKafka], but can give converted records the timestamp type LogAppendTime, which they do not
// store. A Kafka batch of that type has only one timestamp, so each change of the timestamp begins another batch.
// Converted records lose the headers that omit names.
func AppendKafkaTyped(dst, b []byte, logAppendTime bool, omit ...string) ([]byte, error) {
	h, err := Check(b, protocol.MaxBatchBytesLimit)
	if err != nil {
		return dst, err
	}
	if h.Kafka {
		start := len(dst)
		if dst, err = appendPortable(dst, b[kafkaStart:], int(h.Unpacked(b))); err == nil {
			stampKafka(dst[start:], h.BaseOffset, h.Epoch)
		}
		return dst, err
	}
	buf := recordBuffers.Get().(*[]byte)
	defer recordBuffers.Put(buf)
	if h.Compression != None {
		*buf = slices.Grow((*buf)[:0], int(h.Unpacked(b)))
	}
	it, err := Records(b, ReadOptions{Checked: true, Buffer: *buf})
	if err == nil {
		w := newKafkaWriter(slices.Grow(dst, kafkaHeaderSize+int(h.Unpacked(b))), &h)
		w.logAppendTime = logAppendTime
		for r, ok := it.Next(); ok; r, ok = it.Next() {
			r.Headers = slices.DeleteFunc(r.Headers, func(h HeaderField) bool { return slices.Contains(omit, h.Key) })
			w.add(it.Offset(), &r)
		}
		if err = it.Err(); err == nil {
			return w.finish(h.Next()), nil
		}
	}
	return dst, corrupt("the records at offsets %d to %d cannot be decoded: %v", h.BaseOffset, h.Next()-1, err)
}

// KafkaSize returns how many bytes [AppendKafka] appends for the batch b, whose header is h. For a native batch, that
// is an estimate.
func (h *Header) KafkaSize(b []byte) int {
	size := int(h.Unpacked(b))
	if h.Kafka && portableFraming(b[kafkaStart:], size) {
		return len(b) - kafkaStart
	}
	return kafkaHeaderSize + size
}

// ReplaceKafkaRecords returns a batch in the Kafka format with the records of the version 1 batch native, and with the
// producer, sequence, transaction and timestamp type of b, which is in the Kafka format. If b is compressed, the result
// is too, with gzip, which every Kafka client can read.
func ReplaceKafkaRecords(b, native []byte) ([]byte, error) {
	h, err := ParseHeader(b)
	if err != nil {
		return nil, err
	}
	k, err := AppendKafka(nil, native)
	if err != nil {
		return nil, err
	}
	original, be := b[kafkaStart:], binary.BigEndian
	if kafkaAttributes(original)&kafkaCodecMask != codecNone {
		k = appendRecoded(nil, k, k[kafkaHeaderSize:], codecGzip)
	}
	be.PutUint16(k[kafkaPosAttributes:], kafkaAttributes(k)|kafkaAttributes(original)&kafkaTransactional)
	copy(k[kafkaPosProducer:kafkaPosCount], original[kafkaPosProducer:])
	sealKafka(k)
	var opts KafkaOptions
	if kafkaAttributes(original)&kafkaLogAppendTime != 0 {
		opts.LogAppendTime = h.MaxTimestamp
	}
	out, err := FromKafka(nil, k, opts)
	if err == nil {
		SetProducer(out, h.Producer, h.ProducerEpoch, h.BaseSequence)
	}
	return out, err
}

// sealKafka writes the length and the CRC of a Kafka batch.
func sealKafka(k []byte) {
	binary.BigEndian.PutUint32(k[kafkaPosLength:], uint32(len(k)-kafkaPosLeaderEpoch))
	binary.BigEndian.PutUint32(k[kafkaPosCRC:], kafkaChecksum(k))
}

// stampKafka sets the two fields of a Kafka batch that its broker assigns. They lie outside the CRC.
func stampKafka(k []byte, base protocol.Offset, epoch protocol.Epoch) {
	leaderEpoch := int32(kafkaNone)
	if epoch != 0 {
		leaderEpoch = int32(min(epoch, math.MaxInt32))
	}
	binary.BigEndian.PutUint64(k[kafkaPosBaseOffset:], uint64(base))
	binary.BigEndian.PutUint32(k[kafkaPosLeaderEpoch:], uint32(leaderEpoch))
}

// maxKafkaOffsets is how many offsets one Kafka batch may cover. Clients compute that number in 31 bits.
const maxKafkaOffsets = math.MaxInt32

// kafkaWriter encodes records as uncompressed Kafka batches that cover a range of offsets without holes.
type kafkaWriter struct {
	buf           []byte
	epoch         protocol.Epoch
	logAppendTime bool

	// These describe the open batch.
	start             int // in buf
	base              protocol.Offset
	count             uint32
	baseTime, maxTime int64
}

func newKafkaWriter(dst []byte, h *Header) kafkaWriter {
	w := kafkaWriter{buf: dst, epoch: h.Epoch}
	w.begin(h.BaseOffset)
	return w
}

func (w *kafkaWriter) begin(base protocol.Offset) {
	w.start, w.base, w.count, w.baseTime, w.maxTime = len(w.buf), base, 0, kafkaNone, kafkaNone
	w.buf = append(w.buf, make([]byte, kafkaHeaderSize)...)
}

// reach begins new batches until the open one can cover an offset.
func (w *kafkaWriter) reach(offset protocol.Offset) {
	for offset-w.base >= maxKafkaOffsets {
		w.close(w.base + maxKafkaOffsets)
		w.begin(w.base + maxKafkaOffsets)
	}
}

func (w *kafkaWriter) add(offset protocol.Offset, r *Record) {
	w.reach(offset)
	if w.logAppendTime && w.count > 0 && r.Timestamp != w.baseTime {
		w.close(offset)
		w.begin(offset)
	}
	if w.count == 0 {
		w.baseTime, w.maxTime = r.Timestamp, r.Timestamp
	}
	w.count, w.maxTime = w.count+1, max(w.maxTime, r.Timestamp)
	w.buf = appendKafkaRecord(w.buf, r, int64(offset-w.base), r.Timestamp-w.baseTime)
}

// finish ends the range before the offset next, and returns the buffer.
func (w *kafkaWriter) finish(next protocol.Offset) []byte {
	w.reach(next - 1)
	w.close(next)
	return w.buf
}

func (w *kafkaWriter) close(next protocol.Offset) {
	be, k := binary.BigEndian, w.buf[w.start:]
	stampKafka(k, w.base, w.epoch)
	k[kafkaPosMagic] = kafkaMagic
	if w.logAppendTime && w.baseTime != kafkaNone {
		be.PutUint16(k[kafkaPosAttributes:], kafkaLogAppendTime)
	}
	be.PutUint32(k[kafkaPosLastDelta:], uint32(next-w.base-1))
	be.PutUint64(k[kafkaPosBaseTime:], uint64(w.baseTime))
	be.PutUint64(k[kafkaPosMaxTime:], uint64(w.maxTime))
	for i := kafkaPosProducer; i < kafkaPosCount; i++ {
		k[i] = 0xff // the producer, its epoch and the sequence are all kafkaNone
	}
	be.PutUint32(k[kafkaPosCount:], w.count)
	sealKafka(k)
}
