package fairshare

import "time"

const (
	// tick is how often progress is sampled and the limits are adjusted.
	tick = 500 * time.Millisecond
	// window is over how many ticks a rate is measured.
	window = 4
	// behindTicks is how old the records are that a reader or replica must lack in order to be behind.
	behindTicks = 2
)

// history holds the latest samples of a growing number, one for each tick.
type history struct {
	values [window + 1]int64 // the newest is first
	count  int               // of the valid values
}

func (h *history) add(value int64) {
	copy(h.values[1:], h.values[:])
	h.values[0], h.count = value, min(h.count+1, len(h.values))
}

// full reports whether the history covers a window.
func (h *history) full() bool { return h.count > window }

// ago returns the value of some ticks ago, or the oldest one if there is none.
func (h *history) ago(ticks int) int64 { return h.values[max(min(ticks, h.count-1), 0)] }

// growth returns by how much the number has grown in the last window.
func (h *history) growth() float64 { return float64(h.ago(0) - h.ago(window)) }
