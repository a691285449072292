package state

import (
	"iter"
	"maps"
	"slices"

	"github.com/trunkline/trunkline/protocol"
)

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
