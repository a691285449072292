package budget

import (
	"cmp"
	"container/list"
	"math/bits"
)

// request is a call of [Pool.Acquire] that waits.
type request struct {
	holder  Holder
	account *account
	n       int
	number  uint64
	since   int           // account.released when it began to wait
	element *list.Element // nil once it is granted; guarded by Pool.mu
	granted chan struct{}
}

// queueKey separates an account's requests, so that all those that are too large, or for a stalled target, are skipped
// in one step.
type queueKey struct {
	target uint64
	class  uint8
	size   int // the number of bits of the amount
}

func (r *request) key() queueKey {
	return queueKey{r.holder.Target, r.holder.Class, bits.Len(uint(r.n))}
}

// queue holds requests, the oldest first.
type queue struct {
	list.List
	// passed is how much its target has released since a request left the queue. Smaller requests can keep the share of
	// a target full forever, so a request may exceed that share once the size of the pool has passed it.
	passed int
}

// noteProgress records that a target has released n units.
func (p *Pool) noteProgress(target uint64, n int) {
	for a := range p.blocked {
		for key, q := range a.queues {
			if key.target == target {
				q.passed += n
			}
		}
	}
}

func (p *Pool) enqueue(a *account, h Holder, n int) *request {
	r := &request{holder: h, account: a, n: n, number: p.denied, since: a.released, granted: make(chan struct{})}
	key := r.key()
	if a.queues[key] == nil {
		a.queues[key] = new(queue)
	}
	r.element = a.queues[key].PushBack(r)
	p.blocked[a] = struct{}{}
	p.waiting++
	return r
}

func (p *Pool) dequeue(r *request) {
	a, key := r.account, r.key()
	a.queues[key].Remove(r.element)
	r.element, a.queues[key].passed = nil, 0
	p.waiting--
	if a.queues[key].Len() == 0 {
		delete(a.queues, key)
	}
	if len(a.queues) == 0 {
		delete(p.blocked, a)
	}
}

// cancel withdraws a request, which may have been granted at the same moment.
func (p *Pool) cancel(r *request) {
	p.mu.Lock()
	defer p.mu.Unlock()
	held := r.n
	if r.element != nil {
		p.dequeue(r)
		held = 0
	}
	p.release(r.holder, held)
}

// next returns the first of an account's requests that fits, or nil.
func (p *Pool) next(a *account) (first *request) {
	for _, q := range a.queues {
		for e := q.Front(); e != nil; e = e.Next() {
			r, _ := e.Value.(*request)
			if first != nil && !r.precedes(first) || !p.fitsAccount(a, r.holder, r.n) || q.passed < p.limit && !p.fitsTarget(a, r.holder, r.n) {
				break
			}
			if p.fitsConnection(a, r.holder, r.n) {
				first = r
			} else if a.scopes[scope{connection: r.holder.Connection}] == 0 {
				break // The account is full, and searching thousands of requests at each release would be quadratic.
			}
		}
	}
	return first
}

// grant serves waiting requests until none fits.
func (p *Pool) grant() {
	for len(p.blocked) > 0 {
		var best *request
		for a := range p.blocked {
			if r := p.next(a); r != nil && (best == nil || r.precedes(best)) {
				best = r
			}
		}
		if best == nil {
			if best = p.starved(); best == nil {
				return
			}
			best.account.loan, best.account.borrower = best.n, best.holder.scope()
		}
		p.dequeue(best)
		p.add(best.account, best.holder, best.n)
		close(best.granted)
	}
}

// starved returns the first request that may borrow, or nil. Smaller requests can keep an account's share full forever,
// so one request of each account may exceed it once the size of the pool has passed that request. Its holder must have
// nothing, its target must not be stalled, and it must leave room for other accounts.
func (p *Pool) starved() (first *request) {
	for a := range p.blocked {
		if a.loan+a.overdraft > 0 {
			continue
		}
		for key, q := range a.queues {
			r, _ := q.Front().Value.(*request)
			if a.released-r.since < p.limit || a.scopes[r.holder.scope()] > 0 || p.targets[key.target] > 0 && q.passed < p.limit {
				continue
			}
			if p.used+r.n+r.n/4 <= p.shared && (first == nil || r.precedes(first)) {
				first = r
			}
		}
	}
	return first
}

func (r *request) precedes(o *request) bool {
	if r.holder.reserved() != o.holder.reserved() {
		return r.holder.reserved()
	}
	return cmp.Or(cmp.Compare(r.holder.Class, o.holder.Class), cmp.Compare(r.account.used, o.account.used), cmp.Compare(r.number, o.number)) < 0
}
