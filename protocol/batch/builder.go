package batch

import (
	"encoding/binary"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/internal/mpack"
)

// recordFields is how many values the array of a record has: key, value, headers, timestamp.
const recordFields = 4

// Record is a single record in a batch.
type Record struct {
	Key       []byte // nil means no key, which differs from an empty one
	Value     []byte // nil means no value, which differs from an empty one
	Headers   []HeaderField
	Timestamp int64 // Unix milliseconds
}

// HeaderField is one header of a record. Keys may repeat, and their order is preserved.
type HeaderField struct {
	Key   string
	Value []byte
}

// Builder collects records and encodes them as a batch. It is not safe for concurrent use. Reset retains its buffers,
// and Build may be called again after more records have been added.
type Builder struct {
	compression Compression
	enc         *mpack.Encoder
	buf         []byte
	start       int // of the records in buf; 0 but between Begin and End
	count       int
	first       int64 // timestamp of the first record
	latest      int64 // greatest timestamp
}

// NewBuilder returns an empty Builder that compresses with c.
func NewBuilder(c Compression) *Builder {
	return &Builder{compression: c, enc: mpack.NewEncoder()}
}

// Pack sets the compression for subsequent calls to Build.
func (b *Builder) Pack(c Compression) { b.compression = c }

// Add appends a copy of r. It rejects a record that has too many headers or would make the batch exceed the protocol's
// limits. In the latter case, build the batch, call Reset and add the record again.
func (b *Builder) Add(r Record) error {
	if len(r.Headers) > protocol.MaxRecordHeaders {
		return protocol.Errorf(protocol.CodeInvalidRequest, "record with %d headers, at most %d are allowed",
			len(r.Headers), protocol.MaxRecordHeaders)
	}
	size := EncodedSize(&r)
	if HeaderSize+size > protocol.MaxBatchBytesLimit {
		return protocol.Errorf(protocol.CodeRecordTooLarge, "record of %d bytes exceeds the limit of %d",
			size, protocol.MaxBatchBytesLimit-HeaderSize)
	}
	if b.count == protocol.MaxBatchRecords || b.Size()+size > protocol.MaxBatchBytesLimit {
		return protocol.Errorf(protocol.CodeBatchTooLarge, "batch is full with %d records and %d bytes", b.count, b.Size())
	}
	b.enc.SetOutput(b.buf)
	appendRecord(b.enc, &r, recordFields)
	b.buf = b.enc.Output()
	if b.count == 0 {
		b.first, b.latest = r.Timestamp, r.Timestamp
	}
	b.latest = max(b.latest, r.Timestamp)
	b.count++
	return nil
}

// appendRecord begins an array of so many fields with those of r.
func appendRecord(e *mpack.Encoder, r *Record, fields int) {
	e.Array(fields)
	e.Bytes(r.Key)
	e.Bytes(r.Value)
	if len(r.Headers) == 0 {
		e.Nil()
	} else {
		e.Array(len(r.Headers))
		for i := range r.Headers {
			e.Array(2)
			e.String(r.Headers[i].Key)
			e.Bytes(r.Headers[i].Value)
		}
	}
	e.Int(r.Timestamp)
}

// Len returns the number of records.
func (b *Builder) Len() int { return b.count }

// Size returns the size of the batch if it were built without compression.
func (b *Builder) Size() int { return HeaderSize + len(b.payload()) }

// Build appends the batch to dst. The stamp is zero until a broker writes it. The payload is stored uncompressed if
// compression would not make it smaller.
func (b *Builder) Build(
	dst []byte, producer protocol.ProducerID, epoch protocol.ProducerEpoch, base protocol.Sequence,
) ([]byte, error) {
	if b.count == 0 {
		return dst, errEmpty()
	}
	start := len(dst)
	dst, used := b.appendPacked(append(dst, make([]byte, HeaderSize)...))
	if used == None {
		dst = append(dst, b.payload()...)
	}
	b.putHeader(dst[start:], used, producer, epoch, base)
	return dst, nil
}

// Begin discards the records and encodes subsequent ones directly into a batch appended to dst, which saves the copy
// that Build makes. It must be followed by End.
func (b *Builder) Begin(dst []byte) {
	b.buf = append(dst, make([]byte, HeaderSize)...)
	b.start, b.count = len(b.buf), 0
}

// End completes the batch started by Begin and returns what Build would have returned for that dst. Afterwards the
// Builder is empty and does not retain dst.
func (b *Builder) End(producer protocol.ProducerID, epoch protocol.ProducerEpoch, base protocol.Sequence) ([]byte, error) {
	defer func() {
		b.buf, b.start, b.count = nil, 0, 0
		b.enc.SetOutput(nil)
	}()
	start := b.start - HeaderSize
	if b.count == 0 {
		return b.buf[:start], errEmpty()
	}
	dst, used := b.appendPacked(b.buf[:b.start])
	if used == None {
		dst = b.buf
	}
	b.putHeader(dst[start:], used, producer, epoch, base)
	return dst, nil
}

func errEmpty() error { return protocol.Errorf(protocol.CodeInvalidRequest, "batch without records") }

// payload returns the encoded records.
func (b *Builder) payload() []byte { return b.buf[b.start:] }

// appendPacked appends the packed payload, for which it may overwrite the records. If that would not be smaller it does nothing and returns None.
func (b *Builder) appendPacked(dst []byte) ([]byte, Compression) {
	if b.compression == None {
		return dst, None
	}
	room := scratches.Get().(*[]byte)
	defer scratches.Put(room)
	payload := b.payload()
	if *room = pack(*room, b.compression, payload); sizePrefix+len(*room) >= len(payload) {
		return dst, None
	}
	return append(binary.BigEndian.AppendUint32(dst, uint32(len(payload))), *room...), b.compression
}

// putHeader fills in the header of the batch h, which is all zeros.
func (b *Builder) putHeader(h []byte, used Compression, producer protocol.ProducerID, epoch protocol.ProducerEpoch, base protocol.Sequence) {
	writeHeader(h, &Header{
		Compression: used, Producer: producer, ProducerEpoch: epoch, Count: uint32(b.count), BaseSequence: base,
		FirstTimestamp: b.first, MaxTimestamp: b.latest,
	})
}

// writeHeader writes h, the length and both checksums into the batch b, whose header is all zeros.
func writeHeader(b []byte, h *Header) {
	be := binary.BigEndian
	be.PutUint32(b[posLength:], uint32(len(b)))
	b[posVersion], b[posAttributes] = h.format()
	be.PutUint32(b[posCount:], h.Count)
	be.PutUint64(b[posFirstTime:], uint64(h.FirstTimestamp))
	be.PutUint64(b[posMaxTime:], uint64(h.MaxTimestamp))
	SetProducer(b, h.Producer, h.ProducerEpoch, h.BaseSequence)
	Stamp(b, h.BaseOffset, h.Epoch, h.AppendTime)
}

// Reset discards the records but retains the buffer.
func (b *Builder) Reset() {
	b.buf, b.count = b.buf[:b.start], 0
}

// EncodedSize returns the number of bytes that adding r adds to Size.
func EncodedSize(r *Record) int {
	n := 1 + binSize(r.Key) + binSize(r.Value) + 1 + intSize(r.Timestamp)
	if len(r.Headers) == 0 {
		return n
	}
	n += arraySize(len(r.Headers)) - 1
	for i := range r.Headers {
		n += 1 + strSize(len(r.Headers[i].Key)) + binSize(r.Headers[i].Value)
	}
	return n
}

func arraySize(n int) int {
	switch {
	case n < 16:
		return 1
	case n <= 0xffff:
		return 3
	}
	return 5
}

func binSize(b []byte) int {
	switch n := len(b); {
	case b == nil:
		return 1
	case n <= 0xff:
		return 2 + n
	case n <= 0xffff:
		return 3 + n
	default:
		return 5 + n
	}
}

func strSize(n int) int {
	switch {
	case n < 32:
		return 1 + n
	case n <= 0xff:
		return 2 + n
	case n <= 0xffff:
		return 3 + n
	default:
		return 5 + n
	}
}

func intSize(v int64) int {
	switch {
	case -32 <= v && v <= 0x7f:
		return 1
	case -0x80 <= v && v <= 0xff:
		return 2
	case -0x8000 <= v && v <= 0xffff:
		return 3
	case -0x80000000 <= v && v <= 0xffffffff:
		return 5
	}
	return 9
}
