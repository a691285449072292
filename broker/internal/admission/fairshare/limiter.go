package fairshare

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trunkline/trunkline/internal/wait"
)

// burst is for how long a limiter saves up the rate that is not used.
const burst = 100 * time.Millisecond

// limiter is a token bucket that serves its callers in order. Unlike with rate.Limiter, a change of the rate also applies
// to those that already wait, and a call may be of any size: the next caller waits until it is paid for.
type limiter struct {
	turn    chan struct{} // holds a token while a caller is first in line
	changed chan struct{} // wakes that caller
	waits   atomic.Int64  // how often the rate has delayed a caller

	mu     sync.Mutex // guards the following
	rate   float64    // bytes per second; 0 means unlimited
	tokens float64
	at     time.Time // when tokens was computed
}

func newLimiter() *limiter {
	return &limiter{turn: make(chan struct{}, 1), changed: make(chan struct{}, 1)}
}

func (l *limiter) setRate(rate float64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.refill()
	if l.rate = rate; rate == 0 {
		l.tokens = 0
	}
	wait.Signal(l.changed)
}

// refill adds the tokens that have accrued; mu is held.
func (l *limiter) refill() {
	now := time.Now()
	l.tokens, l.at = min(l.tokens+l.rate*now.Sub(l.at).Seconds(), l.rate*burst.Seconds()), now
}

// take blocks until the earlier calls are paid for, and then charges bytes. It reports false, and charges nothing, if it
// has to wait and ctx ends first.
func (l *limiter) take(ctx context.Context, bytes int) bool {
	select {
	case l.turn <- struct{}{}:
	default:
		select {
		case l.turn <- struct{}{}:
		case <-ctx.Done():
			return false
		}
	}
	defer func() { <-l.turn }()
	for left := l.charge(bytes); left > 0; left = l.charge(bytes) {
		l.waits.Add(1)
		select {
		case <-time.After(left):
		case <-l.changed:
		case <-ctx.Done():
			return false
		}
	}
	return true
}

// charge takes bytes from the bucket, or returns how long it will be in debt.
func (l *limiter) charge(bytes int) time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.rate == 0 {
		return 0
	}
	if l.refill(); l.tokens < 0 {
		return time.Duration(-l.tokens/l.rate*float64(time.Second)) + time.Microsecond
	}
	l.tokens -= float64(bytes)
	return 0
}
