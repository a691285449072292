package batch

import (
	"math"

	"github.com/trunkline/trunkline/protocol"
)

// importedEpoch is the producer epoch that marks an imported batch. It has no producer, or protocol.RestoreProducer.
const importedEpoch = math.MaxUint32

// Imported reports whether a stored sparse batch was copied from another log, and still has all the records with which
// it came. Its holes are therefore the same on every replica.
func (h *Header) Imported() bool {
	return h.Sparse && h.ProducerEpoch == importedEpoch && (h.Producer == 0 || h.Producer == protocol.RestoreProducer)
}

// Foreign reports whether an imported batch comes from another system, in which the headers of keys had no meaning.
func (h *Header) Foreign() bool { return h.Imported() && h.Producer == 0 }

// AppendImported appends imported batches that cover the offsets in [from, next), and hold each record at its offset.
// The offsets must ascend within that range. A hole before a record takes no space, and one at the end gets empty batches.
func AppendImported(dst []byte, from, next protocol.Offset, offsets []protocol.Offset, records []Record, compress bool) ([]byte, error) {
	return appendImported(dst, &Header{ProducerEpoch: importedEpoch}, from, next, offsets, records, compress)
}

// AppendRestored is [AppendImported] for records that Trunkline has stored. Their sequence numbers are their offsets.
func AppendRestored(dst []byte, from, next protocol.Offset, offsets []protocol.Offset, records []Record, compress bool) ([]byte, error) {
	source := &Header{Producer: protocol.RestoreProducer, ProducerEpoch: importedEpoch}
	return appendImported(dst, source, from, next, offsets, records, compress)
}

func appendImported(
	dst []byte, source *Header, from, next protocol.Offset, offsets []protocol.Offset, records []Record, compress bool,
) ([]byte, error) {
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
		if err := w.Add(source, o, &records[i]); err != nil {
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
