// Package budget bounds the resources that concurrent callers hold. A [Pool] divides a resource of the broker among its
// clients, and a [Budget] bounds the streams of one connection.
package budget

import (
	"context"
	"slices"
	"sync"
)

// HardFactor is how far a budget exceeds its limit for callers that hold nothing else.
const HardFactor = 4

// Budget bounds bytes in memory. Callers that already hold some wait at the limit. Callers that hold none may go up to
// HardFactor times the limit, so that a stalled partition or consumer does not stall the others. An unused budget
// grants any size.
//
// A caller passes a channel that is closed once it holds nothing else, which may happen while it waits, or nil if that
// never happens. The waiters of each kind are served in order.
type Budget struct {
	limit int

	mu      sync.Mutex
	used    int       // guarded by mu
	waiting []*waiter // oldest first; guarded by mu
}

type waiter struct {
	n       int
	first   bool // its caller holds nothing else; guarded by the budget's mu
	granted chan struct{}
}

// AlwaysIdle is the idle channel of callers that never hold anything else.
var AlwaysIdle = func() chan struct{} { ch := make(chan struct{}); close(ch); return ch }()

// New returns a budget of limit bytes.
func New(limit int) *Budget { return &Budget{limit: limit} }

// Acquire blocks until n bytes may be used. The caller holds nothing else once idle is closed. If ctx ends first,
// Acquire returns its cause and has acquired nothing.
func (b *Budget) Acquire(ctx context.Context, n int, idle <-chan struct{}) error {
	w := &waiter{n: n}
	select {
	case <-idle:
		w.first, idle = true, nil
	default:
	}
	if b.enter(w) {
		return nil
	}
	for {
		select {
		case <-w.granted:
			return nil
		case <-idle:
			b.promote(w)
			idle = nil
		case <-ctx.Done():
			b.leave(w)
			return context.Cause(ctx)
		}
	}
}

// enter grants the request of w, or queues it and reports false.
func (b *Budget) enter(w *waiter) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	queued := slices.ContainsFunc(b.waiting, func(o *waiter) bool { return o.first == w.first })
	if !queued && b.fits(w) {
		b.used += w.n
		return true
	}
	w.granted = make(chan struct{})
	b.waiting = append(b.waiting, w)
	return false
}

// promote records that the waiting caller no longer holds anything else.
func (b *Budget) promote(w *waiter) {
	b.mu.Lock()
	defer b.mu.Unlock()
	w.first = true
	b.grant()
}

// leave cancels the request of w.
func (b *Budget) leave(w *waiter) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if i := slices.Index(b.waiting, w); i >= 0 {
		b.waiting = slices.Delete(b.waiting, i, i+1)
	} else {
		b.used -= w.n // granted at the same moment
	}
	b.grant()
}

// Release returns n bytes. It does not block.
func (b *Budget) Release(n int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.used -= n
	b.grant()
}

// ForceAcquire acquires n bytes regardless of the limit, for memory that is already allocated.
func (b *Budget) ForceAcquire(n int) {
	b.mu.Lock()
	b.used += n
	b.mu.Unlock()
}

// fits reports whether w may have its bytes now; mu is held.
func (b *Budget) fits(w *waiter) bool {
	limit := b.limit
	if w.first {
		limit *= HardFactor
	}
	return b.used == 0 || b.used+w.n <= limit
}

// grant serves waiters until the oldest of each kind does not fit; mu is held.
func (b *Budget) grant() {
	var stuck [2]bool
	b.waiting = slices.DeleteFunc(b.waiting, func(w *waiter) bool {
		kind := 0
		if w.first {
			kind = 1
		}
		if stuck[kind] || !b.fits(w) {
			stuck[kind] = true
			return false
		}
		b.used += w.n
		close(w.granted)
		return true
	})
}

// InUse returns how many bytes are acquired.
func (b *Budget) InUse() int {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.used
}

// Waiting returns how many callers wait.
func (b *Budget) Waiting() int {
	b.mu.Lock()
	defer b.mu.Unlock()
	return len(b.waiting)
}
