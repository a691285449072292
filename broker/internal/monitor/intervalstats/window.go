package intervalstats

import (
	"sync"
	"time"

	"github.com/trunkline/trunkline/protocol"
)

const windowMinutes = 10

// WindowCounter counts the events of the last ten minutes. Times are measured from the broker's start. It is safe for
// concurrent use.
type WindowCounter struct {
	mu      sync.Mutex
	minutes [windowMinutes]uint32 // guarded by mu
	newest  int                   // minute that was counted last; guarded by mu
}

// Add counts an event.
func (w *WindowCounter) Add(at time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.advance(at)
	w.minutes[w.newest%windowMinutes]++
}

// Count returns the number of events in the ten minutes before at.
func (w *WindowCounter) Count(at time.Duration) (n uint32) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.advance(at)
	for _, m := range w.minutes {
		n += m
	}
	return n
}

// advance clears the minutes that have left the window. The caller holds mu.
func (w *WindowCounter) advance(at time.Duration) {
	now := int(at / time.Minute)
	for i := max(w.newest, now-windowMinutes) + 1; i <= now; i++ {
		w.minutes[i%windowMinutes] = 0
	}
	w.newest = max(w.newest, now)
}

// RestartTracker counts the restarts of other brokers, so that a crash loop is visible even while the broker is up.
type RestartTracker struct {
	mu   sync.Mutex
	last map[protocol.BrokerID][16]byte       // incarnation; guarded by mu
	all  map[protocol.BrokerID]*WindowCounter // guarded by mu
}

// Observe records a broker's boot ID. The first one seen of each broker does not count as a restart.
func (r *RestartTracker) Observe(id protocol.BrokerID, boot [16]byte, at time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.last == nil {
		r.last, r.all = map[protocol.BrokerID][16]byte{}, map[protocol.BrokerID]*WindowCounter{}
	}
	last, known := r.last[id]
	r.last[id] = boot
	switch {
	case !known:
		r.all[id] = &WindowCounter{}
	case last != boot:
		r.all[id].Add(at)
	}
}

// Count returns how often a broker has restarted in the last ten minutes.
func (r *RestartTracker) Count(id protocol.BrokerID, at time.Duration) uint32 {
	r.mu.Lock()
	defer r.mu.Unlock()
	if w := r.all[id]; w != nil {
		return w.Count(at)
	}
	return 0
}
