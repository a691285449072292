package batch

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"math/bits"

	"github.com/trunkline/trunkline/protocol"
)

var errMalformedRecord = errors.New("its fields do not match its length")

// kafkaReader reads the uncompressed records of a Kafka batch.
type kafkaReader struct {
	records, rest []byte
	baseTime      int64
	fixedTime     bool // every record has the timestamp baseTime
}

// newKafkaReader returns a reader for the uncompressed records of the Kafka batch k.
func newKafkaReader(k, records []byte) kafkaReader {
	r := kafkaReader{records: records, rest: records, fixedTime: kafkaAttributes(k)&kafkaLogAppendTime != 0}
	pos := kafkaPosBaseTime
	if r.fixedTime {
		pos = kafkaPosMaxTime
	}
	r.baseTime = int64(binary.BigEndian.Uint64(k[pos:]))
	return r
}

// read parses the next record, which must have the given offset delta. It returns the bytes in its key, value and
// headers, and how much the headers add to [EncodedSize]. It allocates only if it is asked to keep the headers.
func (r *kafkaReader) read(record *Record, delta uint32, keepHeaders bool) (content, headersSize int, err error) {
	outer := kafkaFields{rest: r.rest}
	f := kafkaFields{rest: outer.bytes()}
	if len(f.rest) == 0 {
		return 0, 0, errMalformedRecord
	}
	r.rest, f.rest = outer.rest, f.rest[1:] // a record's attributes are unused
	record.Timestamp = r.baseTime + f.varlong()
	if r.fixedTime {
		record.Timestamp = r.baseTime
	}
	gotDelta := f.varint()
	record.Key, record.Value = f.bytes(), f.bytes()
	content = len(record.Key) + len(record.Value)
	headers := f.varint()
	switch {
	case f.failed || headers < 0:
		return 0, 0, errMalformedRecord
	case gotDelta != int(delta):
		return 0, 0, fmt.Errorf("its offset delta is %d", gotDelta)
	case headers > protocol.MaxRecordHeaders:
		return 0, 0, fmt.Errorf("it has %d headers, at most %d are allowed", headers, protocol.MaxRecordHeaders)
	case headers > 0 && keepHeaders:
		record.Headers = make([]HeaderField, headers)
	}
	headersSize = arraySize(headers) - 1
	for i := range headers {
		key, value := f.bytes(), f.bytes()
		if key == nil {
			return 0, 0, errors.New("a header has no key")
		}
		content += len(key) + len(value)
		headersSize += 1 + strSize(len(key)) + binSize(value)
		if keepHeaders {
			record.Headers[i] = HeaderField{Key: string(key), Value: value}
		}
	}
	if f.failed || len(f.rest) != 0 {
		return 0, 0, errMalformedRecord
	}
	return content, headersSize, nil
}

// kafkaFields reads the fields of a record. After a failure, all fields are zero.
type kafkaFields struct {
	rest   []byte
	failed bool
}

func (f *kafkaFields) fail() { f.rest, f.failed = nil, true }

func (f *kafkaFields) varlong() int64 {
	v, n := binary.Varint(f.rest)
	if n <= 0 {
		f.fail()
		return 0
	}
	f.rest = f.rest[n:]
	return v
}

// varint refuses more than 32 bits or 5 bytes, because Kafka's consumers cannot read those.
func (f *kafkaFields) varint() int {
	v, n := binary.Varint(f.rest)
	if n <= 0 || n > binary.MaxVarintLen32 || v < math.MinInt32 || v > math.MaxInt32 {
		f.fail()
		return 0
	}
	f.rest = f.rest[n:]
	return int(v)
}

// bytes returns nil for a null field, and a slice that is not nil for an empty one.
func (f *kafkaFields) bytes() []byte {
	n := f.varint()
	if n < kafkaNone || n > len(f.rest) {
		f.fail()
	}
	if f.failed || n == kafkaNone {
		return nil
	}
	b := f.rest[:n:n]
	f.rest = f.rest[n:]
	return b
}

// kafkaRecords is [Records] for the Kafka format.
func kafkaRecords(h *Header, b, buf []byte) (_ *Iterator, err error) {
	k, size := b[kafkaStart:], h.Unpacked(b)
	if size > protocol.MaxBatchBytesLimit {
		return nil, corrupt("payload says it unpacks to %d bytes", size)
	}
	records := k[kafkaHeaderSize:]
	if codec := kafkaAttributes(k) & kafkaCodecMask; codec != codecNone {
		if cap(buf) < int(size) {
			buf = make([]byte, 0, size)
		}
		if records, err = decompress(buf, codec, records, int(size)); err != nil {
			return nil, corrupt("the Kafka batch cannot be decompressed: %v", err)
		}
	}
	if len(records) != int(size) {
		return nil, corrupt("payload unpacks to %d bytes, its size says %d", len(records), size)
	}
	return &Iterator{header: *h, kafka: new(newKafkaReader(k, records))}, nil
}

func (it *Iterator) nextKafka() (r Record, ok bool) {
	if it.passed == it.header.Count {
		if n := len(it.kafka.rest); n != 0 {
			it.err = corrupt("%d bytes after the last of %d records", n, it.header.Count)
		}
		return Record{}, false
	}
	if _, _, err := it.kafka.read(&r, it.passed, true); err != nil {
		it.err = corrupt("record %d of %d: %v", it.passed, it.header.Count, err)
		return Record{}, false
	}
	it.passed++
	return r, true
}

// appendKafkaRecord encodes a record whose offset and timestamp are relative to those of its batch.
func appendKafkaRecord(dst []byte, r *Record, offsetDelta, timeDelta int64) []byte {
	headers := int64(len(r.Headers))
	size := 1 + varintSize(timeDelta) + varintSize(offsetDelta) + fieldSize(r.Key) + fieldSize(r.Value) + varintSize(headers)
	for _, h := range r.Headers {
		size += fieldSize(h.Key) + fieldSize(h.Value)
	}
	dst = append(binary.AppendVarint(dst, int64(size)), 0)
	dst = binary.AppendVarint(binary.AppendVarint(dst, timeDelta), offsetDelta)
	dst = binary.AppendVarint(appendField(appendField(dst, r.Key), r.Value), headers)
	for _, h := range r.Headers {
		dst = appendField(append(binary.AppendVarint(dst, int64(len(h.Key))), h.Key...), h.Value)
	}
	return dst
}

func appendField(dst, b []byte) []byte {
	if b == nil {
		return binary.AppendVarint(dst, kafkaNone)
	}
	return append(binary.AppendVarint(dst, int64(len(b))), b...)
}

// fieldSize is also right for a null field, whose length takes one byte like that of an empty one.
func fieldSize[T string | []byte](b T) int { return varintSize(int64(len(b))) + len(b) }

func varintSize(v int64) int { return (bits.Len64(uint64(v<<1^v>>63)|1) + 6) / 7 }
