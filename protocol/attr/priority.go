package attr

import (
	"slices"
	"strconv"

	"github.com/trunkline/trunkline/protocol/batch"
)

// HasPriority reports whether the headers state a valid priority, even if that is DefaultPriority.
func HasPriority(headers []batch.HeaderField) bool {
	return slices.ContainsFunc(headers, func(h batch.HeaderField) bool {
		return h.Key == Priority && number(h.Value, LeastPriority+1) <= LeastPriority
	})
}

// PriorityHeader returns the header that states a priority.
func PriorityHeader(level uint8) batch.HeaderField {
	return batch.HeaderField{Key: Priority, Value: priorityTexts[min(level, LeastPriority)]}
}

// priorityTexts holds the values of the header, which all records share.
var priorityTexts = func() (texts [LeastPriority + 1][]byte) {
	for level := range texts {
		texts[level] = slices.Clip([]byte(strconv.Itoa(level)))
	}
	return texts
}()

// LowerPriorities replaces, in place, every priority in the headers that is more urgent than mostUrgent, and reports
// whether there was one. That includes the priority that resending a dead letter would restore.
func LowerPriorities(headers []batch.HeaderField, mostUrgent uint8) (lowered bool) {
	for i := range headers {
		if h := &headers[i]; (h.Key == Priority || h.Key == OriginPriority) && number(h.Value, LeastPriority) < int64(mostUrgent) {
			h.Value, lowered = PriorityHeader(mostUrgent).Value, true
		}
	}
	return lowered
}
