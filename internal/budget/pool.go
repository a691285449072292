package budget

import (
	"context"
	"math"
	"runtime"
	"sync"
)

// reservePart is the part of a pool, as a divisor, that only [Reserved] may use.
const reservePart = 16

// Pool divides one resource of a broker among its clients.
//
// An account may use a share of the pool, a connection a share of its account's share, and the work for one target a
// share at each of these levels. A share shrinks as the level above it fills, and always leaves room, so a holder that
// never releases anything does not stop the others. Waiting requests are granted by class, then to the account that
// uses least, and then in their order. An unused pool grants any amount.
//
// A caller must not wait for a pool while it holds a part that only its own progress releases. A nil pool has no limit.
type Pool struct {
	name, unit string
	limit      int

	mu       sync.Mutex // guards the following
	shared   int        // the limit without the reserve and what was deducted
	deducted int
	used     int
	accounts map[string]*account
	targets  map[uint64]int
	blocked  map[*account]struct{} // the accounts with waiting requests
	waiting  int
	denied   uint64   // requests that had to wait or were refused; it also numbers the waiting ones
	spare    *account // saves allocations when an account's use often returns to zero
}

// NewPool returns a pool. Its name and unit appear in its [Usage].
func NewPool(name, unit string, limit int) *Pool {
	return &Pool{
		name: name, unit: unit, limit: limit, shared: limit - limit/reservePart,
		accounts: map[string]*account{}, targets: map[uint64]int{}, blocked: map[*account]struct{}{},
	}
}

// Acquire blocks until h may use n units. If ctx ends first, Acquire returns its cause and has acquired nothing.
func (p *Pool) Acquire(ctx context.Context, h Holder, n int) error {
	if p == nil || n == 0 {
		return nil
	}
	p.mu.Lock()
	a := p.account(h)
	if p.tryAcquire(a, h, n) {
		p.mu.Unlock()
		return nil
	}
	r := p.enqueue(a, h, n)
	p.mu.Unlock()
	select {
	case <-r.granted:
		return nil
	case <-ctx.Done():
		p.cancel(r)
		return context.Cause(ctx)
	}
}

// Compute runs f, which must not block, while it holds one unit of a pool of processors. Go shares the processors among
// goroutines, so an account would otherwise get more of them by sending more requests at once.
func (p *Pool) Compute(ctx context.Context, h Holder, f func() error) error {
	if err := p.Acquire(ctx, h, 1); err != nil {
		return err
	}
	defer p.Release(h, 1)
	runtime.Gosched() // Requests that are ready to run must reach the pool's queue, or the scheduler's order would decide.
	return f()
}

// TryAcquire acquires n units if that needs no wait, and reports whether it did.
func (p *Pool) TryAcquire(h Holder, n int) bool {
	if p == nil || n == 0 {
		return true
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	a := p.account(h)
	defer p.dropIfUnused(a, h)
	return p.tryAcquire(a, h, n)
}

// ForceAcquire acquires n units regardless of the limits, for a resource that is already in use.
func (p *Pool) ForceAcquire(h Holder, n int) {
	if p == nil || n == 0 {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.add(p.account(h), h, n)
}

// Deduct shrinks the pool by n units, or grows it if n is negative, for a use that nobody can refuse or end. A third of
// the pool always stays, so that such uses cannot stop all others.
func (p *Pool) Deduct(n int) {
	if p == nil {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.deducted += n
	rest := max(p.limit-p.deducted, p.limit/3)
	p.shared = rest - rest/reservePart
	p.grant()
}

// Deducted returns the sum of all calls of Deduct.
func (p *Pool) Deducted() int {
	if p == nil {
		return 0
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.deducted
}

// Resize changes what h holds from one amount to another, for a use whose size was only estimated. It does not block.
// What exceeds the account's share takes nothing from other accounts, and the account gets no more until it has
// released as much. The holder must have no target.
func (p *Pool) Resize(h Holder, from, to int) {
	if p == nil || to <= from {
		p.Release(h, from-to)
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	a := p.account(h)
	excess := max(0, to-from-max(0, p.accountShare(a)-a.used))
	p.add(a, h, to-from)
	p.used, a.overdraft = p.used-excess, a.overdraft+excess
}

// Limit returns the size of the pool.
func (p *Pool) Limit() int {
	if p == nil {
		return math.MaxInt
	}
	return p.limit
}

// Clamp returns the amount to acquire for one indivisible item of n units, which is at most a quarter of the pool. A
// larger amount would wait until its account is idle, and would then stop that account. At most three such items fit,
// so the caller's limit on their size bounds the excess.
func (p *Pool) Clamp(n int) int { return min(n, p.Limit()/4) }

// Available returns what is left of the share of h's account, for callers that can choose how much they acquire.
func (p *Pool) Available(h Holder) int {
	if p == nil {
		return math.MaxInt
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	a := p.account(h)
	defer p.dropIfUnused(a, h)
	return max(0, p.accountShare(a)-a.used)
}

// Used returns what h's account holds.
func (p *Pool) Used(h Holder) int {
	if p == nil {
		return 0
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	a := p.account(h)
	defer p.dropIfUnused(a, h)
	return a.used
}

// Release returns n of the units that h holds. It does not block.
func (p *Pool) Release(h Holder, n int) {
	if p == nil || n == 0 {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.release(h, n)
}

func (p *Pool) release(h Holder, n int) {
	a := p.account(h)
	repaid := min(n, a.overdraft)
	p.used, a.overdraft = p.used+repaid, a.overdraft-repaid
	p.add(a, h, -n)
	if a.released += n; a.borrower == h.scope() {
		a.loan = max(0, a.loan-n)
	}
	p.dropIfUnused(a, h)
	p.noteProgress(h.Target, n)
	p.grant()
}

func (p *Pool) tryAcquire(a *account, h Holder, n int) bool {
	if !p.fitsAccount(a, h, n) || !p.fitsTarget(a, h, n) || !p.fitsConnection(a, h, n) {
		p.denied++
		return false
	}
	p.add(a, h, n)
	return true
}

func (p *Pool) add(a *account, h Holder, n int) {
	p.used += n
	a.add(h, n)
	if h.Target != 0 {
		addTo(p.targets, h.Target, n)
	}
}

func (p *Pool) account(h Holder) *account {
	a := p.accounts[h.Account]
	if a != nil {
		return a
	}
	if a, p.spare = p.spare, nil; a == nil {
		a = &account{scopes: map[scope]int{}, queues: map[queueKey]*queue{}}
	}
	p.accounts[h.Account] = a
	return a
}

func (p *Pool) dropIfUnused(a *account, h Holder) {
	if a.used == 0 && len(a.queues) == 0 {
		delete(p.accounts, h.Account)
		clear(a.scopes)
		p.spare, a.loan = a, 0
	}
}

// Usage is the state of a pool at one moment.
type Usage struct {
	Name, Unit  string
	Limit, Used int
	Waiting     int
	Denied      uint64 // requests that have had to wait or were refused
	// Largest is the account that holds most, which is LargestUsed.
	Largest     string
	LargestUsed int
}

// Usage returns the pool's current state.
func (p *Pool) Usage() Usage {
	if p == nil {
		return Usage{}
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	u := Usage{Name: p.name, Unit: p.unit, Limit: p.limit, Used: p.used + p.deducted, Waiting: p.waiting, Denied: p.denied}
	for name, a := range p.accounts {
		u.Used += a.overdraft
		if a.used > u.LargestUsed || a.used == u.LargestUsed && name < u.Largest {
			u.Largest, u.LargestUsed = name, a.used
		}
	}
	return u
}
