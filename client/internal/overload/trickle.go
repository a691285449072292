package overload

import (
	"sync"
	"time"

	"github.com/trunkline/trunkline/protocol"
)

const (
	// TrickleInterval is the least time between two records of a class that is held back entirely.
	TrickleInterval = 100 * time.Millisecond
	// trickleBytesPerSecond lengthens the interval after a large record.
	trickleBytesPerSecond = 1 << 20
)

// Trickle lets a few records of every class pass to every broker, however many producers and partitions the client has.
// Its zero value is ready, and it is safe for concurrent use.
type Trickle struct {
	mu   sync.Mutex
	next map[trickleKey]time.Time
}

type trickleKey struct {
	broker protocol.BrokerID
	class  uint8
}

// Take reports whether a record of size bytes may pass now, and if so begins the next interval.
func (t *Trickle) Take(broker protocol.BrokerID, class uint8, size int) bool {
	key, now := trickleKey{broker, class}, time.Now()
	t.mu.Lock()
	defer t.mu.Unlock()
	if now.Before(t.next[key]) {
		return false
	}
	if t.next == nil {
		t.next = make(map[trickleKey]time.Time)
	}
	t.next[key] = now.Add(max(TrickleInterval, time.Duration(size)*time.Second/trickleBytesPerSecond))
	return true
}
