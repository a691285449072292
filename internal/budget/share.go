package budget

import (
	"math"

	"github.com/trunkline/trunkline/protocol"
)

// Holder says on whose behalf a part of a [Pool] is used.
type Holder struct {
	Account    string
	Connection uint64 // unique on the broker; zero if the use belongs to no connection
	// Target names the partition or peer whose progress releases the resource. It is zero if there is none.
	Target uint64
	// Class orders waiting requests, with 0 as the most urgent. It need not be the same in Release.
	Class uint8
}

// Reserved is the holder of work that keeps the broker alive or frees resources. It is served first, is bound by no
// share, and may use the reserve.
var Reserved = Holder{Account: "$reserved"}

// For returns h with a target and a class.
func (h Holder) For(target uint64, class uint8) Holder {
	h.Target, h.Class = target, class
	return h
}

// Partition returns the target that stands for a partition.
func Partition(tp protocol.TopicPartition) uint64 {
	return uint64(tp.Topic)<<16 + uint64(tp.Partition) + 1
}

func (h Holder) reserved() bool { return h.Account == Reserved.Account }

// share returns how much of a capacity one holder may have while the others hold the given amount.
//
// A holder may grow to six times the square of the fraction that stays free. A single holder therefore gets two thirds,
// and busy holders converge on equal shares. If k holders arrive one after another and never release anything, about
// 1/(6k) stays free, where a linear rule would leave an exponentially small part.
func share(capacity, others int) int {
	if others >= capacity {
		return 0
	}
	available := float64(capacity-others) / float64(capacity)
	free := (math.Sqrt(1+24*available) - 1) / 12
	return int(math.Round((available - free) * float64(capacity)))
}

// scope identifies a part of an account's use: that of a connection, for a target, or both.
type scope struct{ connection, target uint64 }

func (h Holder) scope() scope { return scope{h.Connection, h.Target} }

// account is the use of a pool by one account. It exists while the account holds or waits for something.
type account struct {
	used      int
	overdraft int // the part of used that Pool.used leaves out; see [Pool.Resize]
	scopes    map[scope]int
	queues    map[queueKey]*queue

	released int // the sum of its releases, by which its waiting requests age
	// A starved request borrows beyond the account's share, so it takes nothing from the account's other connections.
	loan     int
	borrower scope
}

func (a *account) add(h Holder, n int) {
	a.used += n
	if h.Connection != 0 {
		addTo(a.scopes, scope{connection: h.Connection}, n)
	}
	if h.Target != 0 {
		addTo(a.scopes, scope{target: h.Target}, n)
	}
	if h.Connection != 0 && h.Target != 0 {
		addTo(a.scopes, scope{h.Connection, h.Target}, n)
	}
}

func addTo[K comparable](counts map[K]int, key K, n int) {
	if sum := counts[key] + n; sum != 0 {
		counts[key] = sum
	} else {
		delete(counts, key)
	}
}

// withinShare reports whether a holder that has held of a parent's use may have n more. A holder's first request may
// exceed its share, or it could wait forever, but it must leave some room for smaller requests.
func withinShare(n, held, parentUsed, parentCapacity int) bool {
	if parentUsed == 0 || held == 0 && parentUsed+n <= parentCapacity-min(n/2, parentCapacity/8) {
		return true
	}
	return held+n <= share(parentCapacity, parentUsed-held)
}

// The following methods are called with mu held.

func (p *Pool) accountShare(a *account) int {
	return share(p.shared, p.used-a.used+a.overdraft) + a.loan
}

func (p *Pool) fitsAccount(a *account, h Holder, n int) bool {
	switch {
	case a.overdraft > 0:
		return false
	case p.used == 0:
		return true
	case h.reserved():
		return p.used+n <= p.limit
	}
	return p.used+n <= p.shared && (a.used == 0 || a.used+n <= p.accountShare(a))
}

func (p *Pool) fitsTarget(a *account, h Holder, n int) bool {
	return h.Target == 0 || h.reserved() ||
		withinShare(n, p.targets[h.Target], p.used, p.shared) && withinShare(n, a.scopes[scope{target: h.Target}], a.used, p.accountShare(a))
}

func (p *Pool) fitsConnection(a *account, h Holder, n int) bool {
	if h.Connection == 0 || h.reserved() {
		return true
	}
	held := a.scopes[scope{connection: h.Connection}]
	if held == 0 {
		return withinShare(n, 0, a.used, p.accountShare(a))
	}
	limit := share(p.accountShare(a), a.used-held)
	return held+n <= limit && (h.Target == 0 || withinShare(n, a.scopes[scope{h.Connection, h.Target}], held, limit))
}
