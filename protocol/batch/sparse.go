package batch

import (
	"math"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/internal/mpack"
)

// MaxSparseRecordBytes is the greatest [EncodedSize] of a record that fits in a sparse batch with its offset delta.
const MaxSparseRecordBytes = protocol.MaxBatchBytesLimit - HeaderSize - maxDeltaBytes

const maxDeltaBytes = 5

// SparseWriter encodes selected records of a partition as uncompressed sparse batches that cover a range of offsets
// without holes. The zero value is ready for Reset. It is not safe for concurrent use.
type SparseWriter struct {
	enc    *mpack.Encoder
	buf    []byte
	open   bool
	start  int             // of the open batch in buf
	header Header          // of the open batch
	source protocol.Offset // the base of the original batch of its first record
	next   protocol.Offset // after the last record, or where the range begins
}

// Reset begins a range at the offset from. The batches are appended to dst.
func (w *SparseWriter) Reset(dst []byte, from protocol.Offset) {
	if w.enc == nil {
		w.enc = mpack.NewEncoder()
	}
	w.buf, w.open, w.next = dst, false, from
}

// Len returns the length of dst with what has been appended so far.
func (w *SparseWriter) Len() int { return len(w.buf) }

// Add appends the record at an offset above those of all earlier ones. The record keeps the epoch, append time, producer
// and sequence number that source, the header of its original batch, gives it.
func (w *SparseWriter) Add(source *Header, offset protocol.Offset, r *Record) error {
	size := EncodedSize(r)
	if size > MaxSparseRecordBytes {
		return protocol.Errorf(protocol.CodeRecordTooLarge, "the record at offset %d has %d bytes, at most %d can be delivered by key",
			offset, size, MaxSparseRecordBytes)
	}
	if w.open && !w.continues(source, offset, size) {
		w.close(w.next)
	}
	if !w.open {
		if offset-w.next >= math.MaxUint32 {
			w.skipTo(offset)
		}
		w.begin(*source)
		w.source = source.BaseOffset
		w.header.FirstTimestamp, w.header.MaxTimestamp = r.Timestamp, r.Timestamp
	}
	w.enc.SetOutput(w.buf)
	appendRecord(w.enc, r, recordFields+1)
	w.enc.Uint(uint64(offset - w.header.BaseOffset))
	w.buf, w.next = w.enc.Output(), offset+1
	w.header.MaxTimestamp = max(w.header.MaxTimestamp, r.Timestamp)
	return nil
}

// Finish ends the range before the offset next, and returns dst with the batches.
func (w *SparseWriter) Finish(next protocol.Offset) []byte {
	if w.open {
		w.close(min(next, w.header.BaseOffset+math.MaxUint32))
	}
	w.skipTo(next)
	out := w.buf
	w.buf = nil
	w.enc.SetOutput(nil)
	return out
}

// continues reports whether the open batch can take a record.
func (w *SparseWriter) continues(source *Header, offset protocol.Offset, size int) bool {
	if source.Producer.Imports() && source.BaseOffset != w.source { // A resent record must stay alone in its batch.
		return false
	}
	h := &w.header
	return h.Epoch == source.Epoch && h.AppendTime == source.AppendTime && h.Producer == source.Producer &&
		h.ProducerEpoch == source.ProducerEpoch && h.BaseSequence == sequenceAt(source, h.BaseOffset) &&
		offset-h.BaseOffset < math.MaxUint32 && len(w.buf)-w.start+size+maxDeltaBytes <= protocol.MaxBatchBytesLimit
}

// sequenceAt extends the sequence numbers of a batch to an offset outside it, modulo 2^64. Without a producer it is 0.
func sequenceAt(h *Header, offset protocol.Offset) protocol.Sequence {
	if h.Producer == 0 {
		return 0
	}
	return h.BaseSequence + protocol.Sequence(offset-h.BaseOffset)
}

func (w *SparseWriter) begin(h Header) {
	h.BaseSequence, h.BaseOffset = sequenceAt(&h, w.next), w.next
	h.Sparse, h.Kafka, h.Transactional, h.Control, h.Compression = true, false, false, false, None
	w.header, w.start, w.open = h, len(w.buf), true
	w.buf = append(w.buf, make([]byte, HeaderSize)...)
}

func (w *SparseWriter) close(next protocol.Offset) {
	w.header.Count = uint32(next - w.header.BaseOffset)
	writeHeader(w.buf[w.start:], &w.header)
	w.open, w.next = false, next
}

// skipTo covers the offsets below next with batches that have no records, and neither an epoch nor an append time.
func (w *SparseWriter) skipTo(next protocol.Offset) {
	for w.next < next {
		w.begin(Header{})
		w.close(min(next, w.next+math.MaxUint32))
	}
}

// AppendEmpty appends a sparse batch without records that has the offsets, epoch and append time of h.
func AppendEmpty(dst []byte, h *Header) []byte {
	dst = append(dst, make([]byte, HeaderSize)...)
	writeHeader(dst[len(dst)-HeaderSize:], &Header{Sparse: true, BaseOffset: h.BaseOffset, Count: h.Count, Epoch: h.Epoch, AppendTime: h.AppendTime})
	return dst
}
