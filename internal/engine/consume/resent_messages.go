package consume

import (
	"bytes"

	"github.com/trunkline/trunkline/protocol/attr"
	"github.com/trunkline/trunkline/protocol/batch"
)

// withoutResent empties the batches in buf[first:] that were resent to a work queue, as if they had been aborted. A
// subscription has had those messages already. Readers see the log as it is.
func (c *Consumer) withoutResent(buf []byte, first int) []byte {
	if c.subscription == "" {
		return buf
	}
	out := buf[:first]
	for rest := buf[first:]; len(rest) > 0; {
		h, err := batch.ParseHeader(rest)
		if err != nil || int64(h.Length) > int64(len(rest)) { // The caller's checks find it.
			return append(out, rest...)
		}
		b := rest[:h.Length]
		switch {
		case isResentToOthers(b, &h, c.subscription):
			out = batch.AppendEmpty(out, &h)
		case len(out)+len(rest) == len(buf): // Nothing has been emptied yet.
			out = buf[:len(out)+len(b)]
		default:
			out = append(out, b...)
		}
		rest = rest[h.Length:]
	}
	return out
}

// isResentToOthers reports whether all records of a batch are for another subscription. It decodes few batches, because
// a queue's own producer compresses only a single record that is too large, and an import sends a resent record alone.
func isResentToOthers(b []byte, h *batch.Header, subscription string) bool {
	switch {
	case h.Kafka, !h.Producer.Internal() && !h.Producer.Imports():
		return false
	case h.Compression == batch.None && !bytes.Contains(b, []byte(attr.OnlyFor)):
		return false
	case h.Compression != batch.None && h.Count > 1:
		return false
	}
	records, err := batch.Records(b, batch.ReadOptions{Checked: true})
	if err != nil {
		return false
	}
	for r, ok := records.Next(); ok; r, ok = records.Next() {
		if attr.IsFor(r.Headers, subscription) {
			return false
		}
	}
	return records.Err() == nil
}
