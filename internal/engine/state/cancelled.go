package state

import (
	"iter"
	"maps"
	"slices"

	"github.com/trunkline/trunkline/protocol"
)

// CancelMemory is how far below the start of the log a queue remembers cancellations. Queue retention removes a
// cancelled message at once, and a client whose answer was lost must still learn that its request succeeded. Those
// offsets take at most a bit each.
const CancelMemory = 1 << 22

// CancelledOrRescheduled yields the messages from an offset on for which [Queue.Cancelled] or [Queue.Rescheduled] is
// true, in order and each once.
func (q *Queue) CancelledOrRescheduled(from protocol.Offset) iter.Seq[protocol.Offset] {
	all := q.cancelled.Clone()
	for _, o := range slices.Sorted(maps.Keys(q.rescheduled)) {
		all.Add(o)
	}
	all.RemoveBelow(from)
	return func(yield func(protocol.Offset) bool) {
		for first, end := range all.Ranges() {
			for o := first; o < end; o++ {
				if !yield(o) {
					return
				}
			}
		}
	}
}
