package state

import (
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
)

// Stable returns the last stable offset: every record below it is either committed or aborted.
func (s *State) Stable() protocol.Offset {
	if s.transactions.firstOpen < s.Next && bug("bug.stable-offset") {
		return s.transactions.firstOpen + 1
	}
	return min(s.Next, s.transactions.firstOpen)
}

// Aborted reports whether the record at an offset belongs to an aborted transaction.
func (s *State) Aborted(o protocol.Offset) bool { return s.transactions.aborted.has(o) }

// SkipAborted returns the first offset from o on that does not belong to an aborted transaction.
func (s *State) SkipAborted(o protocol.Offset) protocol.Offset { return s.transactions.aborted.next(o) }

// FilterCommitted changes buf[first:], which holds batches of the log from the offset from on, in place. It cuts them
// off at the last stable offset, and replaces each aborted batch by a sparse one without records.
func (s *State) FilterCommitted(buf []byte, first int, from protocol.Offset) ([]byte, error) {
	if s.Keys.Compacted { // its log has only committed records
		return buf, nil
	}
	if from < s.Start { // retention has overtaken the read, and has taken the aborted ranges with it
		return buf[:first], protocol.Errorf(protocol.CodeOffsetOutOfRange, "offset %d is below the start of the log, %d", from, s.Start)
	}
	out, stable := buf[:first], s.Stable()
	for at := first; at < len(buf); {
		h, err := batch.ParseHeader(buf[at:])
		switch {
		case err != nil:
			return buf[:first], protocol.Errorf(protocol.CodeCorruptLog, "a batch from offset %d of the log on: %v", from, err)
		case h.BaseOffset >= stable:
			return out, nil
		case s.Aborted(h.Next() - 1): // the start of the log may lie inside the batch
			out = batch.AppendEmpty(out, &h)
		case len(out) == at:
			out = buf[:at+int(h.Length)]
		default:
			out = append(out, buf[at:at+int(h.Length)]...)
		}
		at += int(h.Length)
	}
	return out, nil
}
