package batch

import (
	"math"

	"github.com/trunkline/trunkline/protocol"
)

// importedEpoch is the producer epoch that marks an imported batch, which has no producer.
const importedEpoch = math.MaxUint32

// Imported reports whether a stored sparse batch was copied from another system, and still has all the records with which
// it came. Its holes are therefore the same on every replica.
func (h *Header) Imported() bool {
	return h.Sparse && h.Producer == 0 && h.ProducerEpoch == importedEpoch
}

// AppendImported appends imported batches that cover the offsets in [from, next), and hold each record at its offset.
// The offsets must ascend within that range. A hole before a record takes no space, and one at the end gets empty batches.
func AppendImported(dst []byte, from, next protocol.Offset, offsets []protocol.Offset, records []Record, compress bool) ([]byte, error) {
	var w SparseWriter
	first := len(dst)
	w.Reset(dst, from)
	for i, o := range offsets {
		if o < w.next || o >= next {
			return dst, invalid("offset %d is not within [%d, %d)", o, w.next, next)
		}
		if n := len(records[i].Headers); n > protocol.MaxRecordHeaders {
			return dst, invalid("the record at offset %d has %d headers, at most %d are allowed", o, n, protocol.MaxRecordHeaders)
		}
		if err := w.Add(&Header{ProducerEpoch: importedEpoch}, o, &records[i]); err != nil {
			return dst, err
		}
	}
	if w.open {
		w.close(w.next)
	}
	all := w.Finish(next)
	dst = all[:first] // compression only shrinks, so the result never overtakes what is still to be read
	for b, rest, err := Split(all[first:]); err == nil; b, rest, err = Split(rest) {
		switch h, _ := ParseHeader(b); { // Split has done it too
		case h.Empty():
			SetProducer(b, 0, importedEpoch, 0)
		case compress:
			b = compressSparse(b, h)
		}
		dst = append(dst, b...)
	}
	return dst, nil
}
