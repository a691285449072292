package keyscan

import (
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
)

// maxScanBytes bounds the records that are examined for one Output, matching or not, so that a stream can send control
// messages and be throttled in between.
const maxScanBytes = 1 << 20

// Output collects the records of one delivery as sparse batches.
type Output struct {
	First   int // where the batches begin in the buffer
	Records int
	Scanned int   // bytes examined; see maxScanBytes
	Err     error // why a record could not be encoded

	w     batch.SparseWriter
	limit int
	full  bool
}

// Reset begins batches at an offset, which are appended to dst. Only the first record may take their size past limit.
func (o *Output) Reset(dst []byte, from protocol.Offset, limit int) {
	*o = Output{w: o.w, First: len(dst), limit: limit}
	o.w.Reset(dst, from)
}

// HasRoom reports whether more records should be examined.
func (o *Output) HasRoom() bool { return !o.full && o.Scanned < maxScanBytes }

// Add reports false if the record does not fit, or cannot be encoded.
func (o *Output) Add(source *batch.Header, offset protocol.Offset, r *batch.Record) bool {
	if o.full = o.Records > 0 && o.w.Len()-o.First+SparseSize(r) > o.limit; o.full {
		return false
	}
	o.Err = o.w.Add(source, offset, r)
	if o.full = o.Err != nil; !o.full {
		o.Records++
	}
	return !o.full
}

// Finish ends the batches before an offset, and returns the buffer.
func (o *Output) Finish(next protocol.Offset) []byte { return o.w.Finish(next) }

// SparseSize is the most that a record adds to a range of sparse batches: a header, the record and its offset delta.
func SparseSize(r *batch.Record) int { return batch.HeaderSize + batch.EncodedSize(r) + 5 }
