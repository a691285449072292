package budget

import (
	"cmp"
	"container/list"
)

// request is a call of [Pool.Acquire] that waits.
type request struct {
	holder  Holder
	account *account
	n       int
	number  uint64
	element *list.Element // nil once it is granted; guarded by Pool.mu
	granted chan struct{}
}

// queueKey separates an account's requests, so that all those for a stalled target are skipped in one step.
type queueKey struct {
	target uint64
	class  uint8
}

// queue holds requests, the oldest first.
type queue = list.List

func (p *Pool) enqueue(a *account, h Holder, n int) *request {
	key := queueKey{h.Target, h.Class}
	if a.queues[key] == nil {
		a.queues[key] = list.New()
	}
	r := &request{holder: h, account: a, n: n, number: p.denied, granted: make(chan struct{})}
	r.element = a.queues[key].PushBack(r)
	p.blocked[a] = struct{}{}
	p.waiting++
	return r
}

func (p *Pool) dequeue(r *request) {
	a, key := r.account, queueKey{r.holder.Target, r.holder.Class}
	a.queues[key].Remove(r.element)
	r.element = nil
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

// next returns the first of an account's requests that its target's and connection's shares allow, or nil.
func (p *Pool) next(a *account) (first *request) {
	for _, q := range a.queues {
		for e := q.Front(); e != nil; e = e.Next() {
			r, _ := e.Value.(*request)
			if first != nil && !r.precedes(first) || !p.fitsTarget(a, r.holder, r.n) {
				break
			}
			if p.fitsConnection(a, r.holder, r.n) {
				first = r
			}
		}
	}
	return first
}

// overtakes reports whether a new request must queue behind one of its account, which small requests could starve.
// A connection that holds nothing may pass, because the request before it may be waiting for a stalled one.
func (p *Pool) overtakes(a *account, h Holder) bool {
	if len(a.queues) == 0 || a.scopes[scope{connection: h.Connection}] == 0 {
		return false
	}
	first := p.next(a)
	return first != nil && first.holder.Class <= h.Class
}

// grant serves waiting requests until none fits.
func (p *Pool) grant() {
	for len(p.blocked) > 0 {
		var best *request
		for a := range p.blocked {
			if r := p.next(a); r != nil && (best == nil || r.precedes(best)) && p.fitsAccount(a, r.holder, r.n) {
				best = r
			}
		}
		if best == nil {
			return
		}
		p.dequeue(best)
		p.add(best.account, best.holder, best.n)
		close(best.granted)
	}
}

func (r *request) precedes(o *request) bool {
	if r.holder.reserved() != o.holder.reserved() {
		return r.holder.reserved()
	}
	return cmp.Or(cmp.Compare(r.holder.Class, o.holder.Class), cmp.Compare(r.account.used, o.account.used), cmp.Compare(r.number, o.number)) < 0
}
