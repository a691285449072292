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
	// heldPeriod is the period in which a connection counts its flows that have waited.
	heldPeriod = 2 * time.Second
)

// Mix holds the bytes of a batch's records by class.
type Mix [classes]int

// summary returns the class of the median byte, the most urgent class and the sum. The median is the class of the
// batch, so urgent records can take at most their own size in less urgent ones with them.
func (m *Mix) summary() (median, mostUrgent, total int) {
	for _, n := range m {
		total += n
	}
	mostUrgent = classes
	for c, sum := 0, 0; c < classes; c++ {
		if sum += m[c]; sum == 0 {
			continue
		}
		if mostUrgent = min(mostUrgent, c); 2*sum >= total {
			return c, mostUrgent, total
		}
	}
	return attr.DefaultPriority, attr.DefaultPriority, 0
}

// Flow is a sequence of batches that cannot overtake each other, such as a stream. The gate's mutex guards its
// unexported fields.
type Flow struct {
	// Conn is set if the flow shares a flow-control window with others.
	Conn *Conn
	// ManyPartitions is set if the flow carries the batches of several partitions. The gate then does not make it wait
	// for a stalled partition. Nor does it blame a partition for the flow's overdue batches, whose results may merely
	// wait for those of another partition.
	ManyPartitions bool

	class      int // of the last batch that was classified
	classified time.Time
	urgent     int // the most urgent class that it has carried within urgencyMemory
	urgentAt   time.Time
	transit    transit
	heldIn     int64 // the heldPeriod in which it last waited
}

// observe records the classes of a batch.
func (f *Flow) observe(median, mostUrgent int, now time.Time) {
	f.class, f.classified = median, now
	if mostUrgent <= f.urgent || now.Sub(f.urgentAt) > urgencyMemory {
		f.urgent, f.urgentAt = mostUrgent, now
	}
}

// Conn is a connection whose flows share a flow-control window. The unread bytes of waiting flows must not use that
// up, or the urgent flows would stop too. The gate's mutex guards its unexported fields.
type Conn struct {
	waiting         int   // flows that wait now
	period          int64 // the current heldPeriod
	held, heldEarly int   // flows that have waited in it, and in the one before
}

// crowded reports whether so many waiting flows could take more than their part of a connection's window.
func (g *Gate) crowded(flows int) bool { return flows*g.cfg.StreamWindow > g.waitingWindow() }

// waitingWindow returns the part of a connection's window that its waiting flows may fill.
func (g *Gate) waitingWindow() int { return g.cfg.ConnWindow / 4 * 3 }

// advance returns the number of the current heldPeriod, and forgets the flows of earlier ones.
func (c *Conn) advance(now time.Time) int64 {
	period := now.UnixNano() / int64(heldPeriod)
	switch period {
	case c.period:
	case c.period + 1:
		c.held, c.heldEarly = 0, c.held
	default:
		c.held, c.heldEarly = 0, 0
	}
	c.period = period
	return period
}

// countHeld records that a flow has waited.
func (c *Conn) countHeld(f *Flow, now time.Time) {
	if period := c.advance(now); f.heldIn != period {
		f.heldIn = period
		c.held++
	}
}

// BatchBytes returns the batch size with which the waiting flows of f's connection fit their window, or 0 if any does.
func (g *Gate) BatchBytes(f *Flow) uint32 {
	const usualInFlight, smallest = 16, 1 << 10 // the SDK's default number of batches, and bytes
	if f.Conn == nil {
		return 0
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	c := f.Conn
	if c.held+c.heldEarly == 0 || f.heldIn < c.advance(time.Now())-1 {
		return 0
	}
	if flows := max(c.held, c.heldEarly, c.waiting); g.crowded(flows) {
		return uint32(max(smallest, g.waitingWindow()/flows/usualInFlight))
	}
	return 0
}
