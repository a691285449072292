package fairshare

import (
	"sync"
	"time"

	"github.com/trunkline/trunkline/internal/fairrate"
)

// burst is for how long a limiter saves up the rate that is not used, and how often a waiter checks it.
const burst = 100 * time.Millisecond

// limiter divides a rate equally among its users. It is safe for concurrent use, and its zero value is unlimited.
type limiter[K comparable] struct {
	mu     sync.Mutex
	rate   float64 // bytes per second
	bucket fairrate.Bucket[K]
}

func (l *limiter[K]) setRate(rate float64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.rate = rate
	l.bucket.Advance(time.Now(), rate, burst)
}

func (l *limiter[K]) charge(user K, bytes int) fairrate.Mark {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.bucket.Advance(time.Now(), l.rate, burst)
	return l.bucket.Charge(user, float64(bytes))
}

// delay returns how long to wait before asking again, or 0 if a charge is paid.
func (l *limiter[K]) delay(m fairrate.Mark) time.Duration {
	if m == 0 {
		return 0
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.bucket.Advance(time.Now(), l.rate, burst)
	return min(l.bucket.Delay(m), burst)
}
