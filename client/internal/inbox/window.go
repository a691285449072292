package inbox

import (
	"cmp"
	"slices"

	"github.com/trunkline/trunkline/protocol"
)

// Window tracks one activation, or several consecutive ones if the consumer was not told in between that it had lost
// the partition. Another consumer may have had the partition meanwhile; see SkipTo. Only unacknowledged records take
// memory.
type Window struct {
	unacked   []delivery // ascending; the first is never marked as acked
	acked     int        // how many are marked
	next      protocol.Offset
	delivered uint64
}

type delivery struct {
	offset protocol.Offset
	before uint64 // records that were delivered earlier
	acked  bool   // Removing it at once would move all later ones.
}

func (w *Window) search(o protocol.Offset) (int, bool) {
	if len(w.unacked) > 0 && w.unacked[0].offset == o {
		return 0, true
	}
	return slices.BinarySearchFunc(w.unacked, o, func(d delivery, o protocol.Offset) int { return cmp.Compare(d.offset, o) })
}

// Reset empties the window and moves it to from.
func (w *Window) Reset(from protocol.Offset) {
	*w = Window{next: from}
}

// Position is the lowest offset that was not handed out.
func (w *Window) Position() protocol.Offset { return w.next }

// Prefix is the end of the contiguous acknowledged prefix.
func (w *Window) Prefix() protocol.Offset {
	if len(w.unacked) > 0 {
		return w.unacked[0].offset
	}
	return w.next
}

// Unacked returns how many records are handed out and not acknowledged.
func (w *Window) Unacked() int { return len(w.unacked) - w.acked }

// UnackedAt returns the offset of the i-th of these records, counted from 0, if there are that many.
func (w *Window) UnackedAt(i int) (protocol.Offset, bool) {
	if i > 0 && w.acked > 0 {
		w.compact()
	}
	if i >= len(w.unacked) {
		return 0, false
	}
	return w.unacked[i].offset, true
}

// SinceOldest returns how many records were delivered from Prefix on. Offsets without records do not count.
func (w *Window) SinceOldest() uint64 {
	if len(w.unacked) == 0 {
		return 0
	}
	return w.delivered - w.unacked[0].before
}

// Deliver notes that the record at o is handed out. It returns false if it was handed out before.
func (w *Window) Deliver(o protocol.Offset) bool {
	if o < w.next {
		return false
	}
	w.unacked = append(w.unacked, delivery{offset: o, before: w.delivered})
	w.next = o + 1
	w.delivered++
	return true
}

// Ack notes that the record at o is done and reports whether the prefix grew. Offsets that are not
// outstanding are ignored.
func (w *Window) Ack(o protocol.Offset) bool {
	i, ok := w.search(o)
	switch {
	case !ok || w.unacked[i].acked:
		return false
	case len(w.unacked) == 1: // keep the memory for a caller that acknowledges one record at a time
		w.unacked = w.unacked[:0]
		return true
	case i == 0:
		w.drop(1)
		return true
	}
	w.unacked[i].acked = true
	w.acked++
	if w.acked > len(w.unacked)/2 {
		w.compact()
	}
	return false
}

// drop removes the first n entries, and the marked ones that follow them.
func (w *Window) drop(n int) {
	for ; len(w.unacked) > 0 && (n > 0 || w.unacked[0].acked); n-- {
		if w.unacked[0].acked {
			w.acked--
		}
		w.unacked = w.unacked[1:]
	}
}

func (w *Window) compact() {
	w.unacked, w.acked = slices.DeleteFunc(w.unacked, func(d delivery) bool { return d.acked }), 0
}

// SkipTo treats all records below o as acknowledged, because another consumer has acknowledged them or they are gone.
func (w *Window) SkipTo(o protocol.Offset) {
	i, _ := w.search(o)
	w.drop(i)
	w.Pass(o)
}

// Pass notes that nothing more below o will be handed out.
func (w *Window) Pass(o protocol.Offset) { w.next = max(w.next, o) }
