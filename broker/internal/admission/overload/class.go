package overload

import (
	"time"

	"github.com/trunkline/trunkline/protocol/attr"
)

const (
	// classes is the number of classes. As a class it means none.
	classes = attr.LeastPriority + 1

	// sampleEvery is how often a flow's batches are classified while none of them could have to wait.
	sampleEvery = 250 * time.Millisecond
	// urgencyMemory is how long a flow counts as carrying a class after its last record of it.
	urgencyMemory = 5 * time.Second
)

// Mix holds the bytes of a batch's records by class.
type Mix [classes]int

// summary returns the class of the median byte and the most urgent class. The median is the class of the
// batch, so urgent records can take at most their own size in less urgent ones with them.
func (m *Mix) summary() (median, mostUrgent int) {
	total := 0
	for _, n := range m {
		total += n
	}
	mostUrgent = classes
	for c, sum := 0, 0; c < classes; c++ {
		if sum += m[c]; sum == 0 {
			continue
		}
		if mostUrgent = min(mostUrgent, c); 2*sum >= total {
			return c, mostUrgent
		}
	}
	return attr.DefaultPriority, attr.DefaultPriority
}

// Flow is a sequence of batches that cannot overtake each other, such as a stream. The gate's mutex guards its
// unexported fields.
type Flow struct {
	// Receiving is how long the broker took to read the next batch, if that is known. Only a flow with one caller may set it.
	Receiving time.Duration

	class      int // of the last batch that was classified
	classified time.Time
	urgent     int // the most urgent class that it has carried within urgencyMemory
	urgentAt   time.Time
}

// observe records the classes of a batch.
func (f *Flow) observe(median, mostUrgent int, now time.Time) {
	f.class, f.classified = median, now
	if mostUrgent <= f.urgent || now.Sub(f.urgentAt) > urgencyMemory {
		f.urgent, f.urgentAt = mostUrgent, now
	}
}
