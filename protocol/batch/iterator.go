package batch

import (
	"bytes"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/internal/mpack"
)

// ReadOptions controls how [Records] reads a batch.
type ReadOptions struct {
	// Checked indicates that the bytes have already passed [Check], so Records need not repeat it.
	Checked bool
	// Buffer is used for the decompressed payload if it has enough capacity; otherwise a new buffer is allocated. The
	// records of a compressed batch point into it.
	Buffer []byte
}

// Iterator yields the records of one batch in order. It is not safe for concurrent use.
type Iterator struct {
	header Header
	dec    *mpack.Decoder // nil for a Kafka batch
	kafka  *kafkaReader   // nil for any other
	passed uint32         // offsets up to and including that of the last record
	err    error
}

// Records decompresses the batch b and returns an iterator over its records. The decompressed size is limited to
// [protocol.MaxBatchBytesLimit]. Keys and values alias b or the decompressed payload.
func Records(b []byte, opts ReadOptions) (*Iterator, error) {
	h, err := readable(b, opts.Checked)
	if err != nil {
		return nil, err
	}
	if h.Kafka {
		return kafkaRecords(&h, b, opts.Buffer)
	}
	payload := b[HeaderSize:]
	if h.Compression != None {
		size := h.Unpacked(b)
		if size > protocol.MaxBatchBytesLimit {
			return nil, corrupt("payload says it unpacks to %d bytes", size)
		}
		if payload, err = unpack(opts.Buffer, h.Compression, payload[sizePrefix:], int(size)); err != nil {
			return nil, err
		}
	}
	it := &Iterator{header: h, dec: mpack.NewDecoder()}
	it.dec.Reset(payload)
	return it, nil
}

// readable checks b as far as needed to read its payload safely.
func readable(b []byte, checked bool) (Header, error) {
	if !checked {
		return Check(b, protocol.MaxBatchBytesLimit)
	}
	h, err := ParseHeader(b)
	if err == nil && int64(h.Length) != int64(len(b)) {
		err = corrupt("batch length %d, but %d bytes are there", h.Length, len(b))
	}
	return h, err
}

// Header returns the header of the batch.
func (it *Iterator) Header() Header { return it.header }

// Rewind makes Next start again at the first record, without decompressing the batch again.
func (it *Iterator) Rewind() {
	if it.kafka != nil {
		it.kafka.rest = it.kafka.records
	} else {
		it.dec.Reset(it.dec.Input())
	}
	it.passed, it.err = 0, nil
}

// Contains reports whether text occurs anywhere in the encoded records. It is much faster than decoding them.
func (it *Iterator) Contains(text string) bool {
	if it.kafka != nil {
		return bytes.Contains(it.kafka.records, []byte(text))
	}
	return bytes.Contains(it.dec.Input(), []byte(text))
}

// Next returns the next record. It returns false at the end of the batch or if the batch is corrupt; see Err.
func (it *Iterator) Next() (Record, bool) {
	if it.err != nil {
		return Record{}, false
	}
	if it.kafka != nil {
		return it.nextKafka()
	}
	if it.header.Sparse && it.dec.Remaining() == 0 {
		return Record{}, false
	}
	if it.passed == it.header.Count {
		if n := it.dec.Remaining(); n != 0 {
			it.err = corrupt("%d bytes after the last of %d records", n, it.header.Count)
		}
		return Record{}, false
	}
	var r Record
	f := it.dec.Fields()
	r.Key = f.View()
	r.Value = f.View()
	r.Headers = mpack.List(&f, protocol.MaxRecordHeaders, readHeaderField)
	r.Timestamp = f.Int()
	delta := uint64(it.passed)
	if it.header.Sparse {
		delta = f.Uint64()
	}
	f.End()
	if err := it.dec.Err(); err != nil {
		it.err = corrupt("record %d of %d: %v", it.passed, it.header.Count, err)
		return Record{}, false
	}
	if delta < uint64(it.passed) || delta >= uint64(it.header.Count) {
		it.err = corrupt("a record has the offset delta %d, where %d to %d are possible", delta, it.passed, it.header.Count-1)
		return Record{}, false
	}
	it.passed = uint32(delta) + 1
	return r, true
}

// Offset returns the offset of the record that Next returned last.
func (it *Iterator) Offset() protocol.Offset {
	return it.header.BaseOffset + protocol.Offset(it.passed) - 1
}

func readHeaderField(d *mpack.Decoder, h *HeaderField) {
	f := d.Fields()
	h.Key = f.String()
	h.Value = f.View()
	f.End()
}

// Err returns the error that stopped the iteration, if any.
func (it *Iterator) Err() error { return it.err }
