// Package fairrate provides a token bucket that divides its rate equally among the users that are in debt.
package fairrate

import (
	"container/heap"
	"math"
	"time"
)

// Mark is the point in a bucket's virtual time at which a debt is paid. The zero value has always been reached.
type Mark float64

// Bucket accepts a charge of any size, and tells its user how long to pause. As in fair queueing, all debts are paid
// off at the same speed, so a small one does not wait for a large one. It remembers only the users that are in debt.
//
// The zero value has no limit. The owner must synchronise access. Time passes only in Advance.
type Bucket[K comparable] struct {
	rate    float64 // per second
	at      time.Time
	balance float64 // the unused tokens, or minus the sum of the debts
	paid    Mark    // the virtual time: what a user that was always in debt would have paid
	byUser  map[K]*debt[K]
	debts   debtHeap[K]
}

type debt[K comparable] struct {
	user  K
	until Mark
	index int
}

// Advance pays debts up to now, and sets the rate from then on. The bucket saves up an unused rate for the time of burst.
// A rate of 0 is unlimited, and cancels all debts.
func (b *Bucket[K]) Advance(now time.Time, rate float64, burst time.Duration) {
	tokens := 0.0
	if now.After(b.at) {
		tokens, b.at = b.rate*now.Sub(b.at).Seconds(), now
	}
	if rate == 0 || b.rate == 0 {
		tokens = math.Inf(1)
	}
	b.rate, b.balance = rate, min(b.balance+tokens, rate*burst.Seconds())
	for len(b.debts) > 0 {
		first, users := b.debts[0], float64(len(b.debts))
		needed := float64(first.until-b.paid) * users
		if tokens < needed && b.balance < 0 {
			b.paid += Mark(tokens / users)
			return
		}
		tokens, b.paid = tokens-needed, first.until
		b.remove(first)
	}
}

// Charge adds n to the debt of a user, and returns when all of that debt will be paid.
func (b *Bucket[K]) Charge(user K, n float64) Mark {
	if b.rate == 0 {
		return 0
	}
	b.balance -= n
	return b.owe(user, Mark(min(n, -b.balance)))
}

// Transfer moves the debt of one user to another.
func (b *Bucket[K]) Transfer(from, to K) {
	if d := b.byUser[from]; d != nil {
		b.remove(d)
		b.owe(to, d.until-b.paid)
	}
}

// Delay estimates the time until a mark is reached, and returns 0 once it is. The estimate changes as other users get
// into and out of debt, so a caller asks again after its pause.
func (b *Bucket[K]) Delay(m Mark) time.Duration {
	const longest = 1e9 // seconds, which fit in a Duration
	left := min(float64(m-b.paid)*float64(len(b.debts)), -b.balance)
	if left <= 0 {
		return 0
	}
	return time.Duration(min(left/b.rate, longest) * float64(time.Second)).Round(time.Microsecond)
}

func (b *Bucket[K]) owe(user K, n Mark) Mark {
	d := b.byUser[user]
	switch {
	case d == nil && n <= 0:
		return 0
	case d == nil:
		if b.byUser == nil {
			b.byUser = map[K]*debt[K]{}
		}
		d = &debt[K]{user: user, until: b.paid + n}
		b.byUser[user] = d
		heap.Push(&b.debts, d)
	case n > 0:
		d.until += n
		heap.Fix(&b.debts, d.index)
	}
	return d.until
}

func (b *Bucket[K]) remove(d *debt[K]) {
	heap.Remove(&b.debts, d.index)
	delete(b.byUser, d.user)
}

// debtHeap has the smallest debt first.
type debtHeap[K comparable] []*debt[K]

func (h debtHeap[K]) Len() int           { return len(h) }
func (h debtHeap[K]) Less(i, j int) bool { return h[i].until < h[j].until }

func (h debtHeap[K]) Swap(i, j int) {
	h[i], h[j] = h[j], h[i]
	h[i].index, h[j].index = i, j
}

func (h *debtHeap[K]) Push(x any) {
	d := x.(*debt[K])
	d.index, *h = len(*h), append(*h, d)
}

func (h *debtHeap[K]) Pop() any {
	last := len(*h) - 1
	d := (*h)[last]
	(*h)[last], *h = nil, (*h)[:last]
	return d
}
