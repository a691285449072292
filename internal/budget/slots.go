package budget

import (
	"container/heap"
	"container/list"
	"sync"
	"time"
)

const (
	// Beyond its limit, a pool of slots has headroom of 1/headroomPart, and at least minHeadroom. A full pool needs it to
	// learn who a newcomer is. Operators may keep 1/operatorPart of the headroom.
	headroomPart = 8
	minHeadroom  = 32
	operatorPart = 4

	// The pending leases of one source share loginGrace, but each has at least minLoginGrace. Without a grace period, the
	// members of a crowd would displace each other, and none would complete its login.
	loginGrace    = 4 * time.Second
	minLoginGrace = 250 * time.Millisecond
)

// SlotTable holds the pools that one [Lease] may span. The zero value is ready.
type SlotTable struct {
	mu      sync.Mutex // guards the table's pools and leases
	revoked []func()   // called by unlock
}

// unlock tells the holders of revoked leases only afterwards, because they may release others.
func (t *SlotTable) unlock() {
	revoked := t.revoked
	t.revoked = nil
	t.mu.Unlock()
	for _, revoke := range revoked {
		revoke()
	}
}

// Slots is a pool of things that their holders do not release on their own, such as connections. Unlike in a [Pool], one
// account may take all of them, and the pool takes some back when others need them; see [Lease].
type Slots struct {
	table      *SlotTable
	name, unit string

	limit    int
	pending  ranking // by source
	optional ranking // by account, like the following
	required ranking
	reserved ranking // operators beyond the limit
	denied   uint64
}

// NewSlots adds a pool to the table. Its name and unit appear in its [Usage].
func (t *SlotTable) NewSlots(name, unit string, limit int) *Slots {
	return &Slots{table: t, name: name, unit: unit, limit: limit}
}

// LimitWithin returns the limit with which a pool and its headroom take at most so many slots. It is at least 1.
func LimitWithin(slots int) int {
	return max(1, min(slots-minHeadroom, slots/(headroomPart+1)*headroomPart))
}

// SetLimit changes the limit, and revokes the leases that exceed it.
func (s *Slots) SetLimit(limit int) {
	s.table.mu.Lock()
	defer s.table.unlock()
	for s.limit = limit; s.admitted() > limit; {
		s.revoke(s.leastNeeded())
	}
	for s.used() > limit+s.headroom() && s.pending.total > 0 {
		s.revoke(s.pending.largest().oldest())
	}
}

// Usage returns the pool's current state. Pending leases count as waiting.
func (s *Slots) Usage() Usage {
	s.table.mu.Lock()
	defer s.table.mu.Unlock()
	u := Usage{Name: s.name, Unit: s.unit, Limit: s.limit, Used: s.used() - s.pending.total, Waiting: s.pending.total, Denied: s.denied}
	for _, r := range []*ranking{&s.required, &s.optional} {
		if r.total == 0 {
			continue
		}
		account := r.largest().name
		if n := s.required.count(account) + s.optional.count(account) + s.reserved.count(account); n > u.LargestUsed {
			u.Largest, u.LargestUsed = account, n
		}
	}
	return u
}

// The following methods are called with the table's mutex held.

func (s *Slots) headroom() int { return max(minHeadroom, s.limit/headroomPart) }
func (s *Slots) admitted() int { return s.optional.total + s.required.total }
func (s *Slots) used() int     { return s.admitted() + s.reserved.total + s.pending.total }

func (s *Slots) leastNeeded() *Lease {
	if s.optional.total > 0 {
		return s.optional.largest().oldest()
	}
	return s.required.largest().newest()
}

// placePending returns where a newcomer from a source goes, or nil if it has no place, and whom it displaces.
func (s *Slots) placePending(source string) (_ *ranking, victim *Lease) {
	if s.used() < s.limit+s.headroom() {
		return &s.pending, nil
	}
	if s.pending.total == 0 {
		return nil, nil
	}
	g := s.pending.largest()
	victim, grace := g.oldest(), max(minLoginGrace, loginGrace/time.Duration(g.leases.Len()))
	if g.leases.Len() > 2*(s.pending.count(source)+1) || !victim.paused && time.Since(victim.since) >= grace {
		return &s.pending, victim
	}
	return nil, nil
}

// placeOwned is placePending for a lease whose owner is known.
func (s *Slots) placeOwned(o Owner) (_ *ranking, victim *Lease) {
	switch full := s.admitted() >= s.limit; {
	case o.Optional && full:
		return nil, nil
	case o.Optional:
		return &s.optional, nil
	case !full:
		return &s.required, nil
	case s.optional.total > 0:
		return &s.required, s.leastNeeded()
	case o.Operator && s.reserved.total < s.headroom()/operatorPart:
		return &s.reserved, nil
	case s.required.largest().leases.Len() > s.required.count(o.Account)+1: // so that the loser cannot take the slot back
		return &s.required, s.leastNeeded()
	}
	return nil, nil
}

func (s *Slots) revoke(l *Lease) {
	_ = s.deny(l) // The lease keeps the error.
	l.end()
	s.table.revoked = append(s.table.revoked, l.revoke)
}

func (s *Slots) deny(l *Lease) error {
	s.denied++
	err := &FullError{s.name, s.unit, s.limit}
	if !l.optional {
		l.err = err
	}
	return err
}

// ranking holds leases in named groups, and finds the largest group in constant time.
type ranking struct {
	total  int
	byName map[string]*group
	bySize groupHeap
}

// group holds the leases of one account or source, the oldest first. It is never empty.
type group struct {
	name   string
	leases list.List
	index  int // in the heap
}

func (g *group) oldest() *Lease { return g.leases.Front().Value.(*Lease) }
func (g *group) newest() *Lease { return g.leases.Back().Value.(*Lease) }

func (r *ranking) largest() *group { return r.bySize[0] }

func (r *ranking) count(name string) int {
	if g := r.byName[name]; g != nil {
		return g.leases.Len()
	}
	return 0
}

// slot is the place of a lease in one pool. The zero value is no place.
type slot struct {
	ranking *ranking
	group   *group
	element *list.Element
}

func (s *slot) move(l *Lease, r *ranking, name string) {
	s.vacate()
	g := r.byName[name]
	if g == nil {
		if g = (&group{name: name}); r.byName == nil {
			r.byName = map[string]*group{}
		}
		r.byName[name] = g
		heap.Push(&r.bySize, g)
	}
	r.total++
	*s = slot{r, g, g.leases.PushBack(l)}
	heap.Fix(&r.bySize, g.index)
}

func (s *slot) vacate() {
	r, g := s.ranking, s.group
	if r == nil {
		return
	}
	r.total--
	if g.leases.Remove(s.element); g.leases.Len() > 0 {
		heap.Fix(&r.bySize, g.index)
	} else {
		heap.Remove(&r.bySize, g.index)
		delete(r.byName, g.name)
	}
	*s = slot{}
}

// groupHeap implements [heap.Interface]. Among groups of one size, the one with the oldest lease comes first.
type groupHeap []*group

func (h *groupHeap) Len() int { return len(*h) }

func (h *groupHeap) Less(i, j int) bool {
	a, b := (*h)[i], (*h)[j]
	if a.leases.Len() != b.leases.Len() {
		return a.leases.Len() > b.leases.Len()
	}
	return a.oldest().acquired.Before(b.oldest().acquired)
}

func (h *groupHeap) Swap(i, j int) {
	all := *h
	all[i], all[j] = all[j], all[i]
	all[i].index, all[j].index = i, j
}

func (h *groupHeap) Push(g any) {
	g.(*group).index = len(*h)
	*h = append(*h, g.(*group))
}

func (h *groupHeap) Pop() any {
	last := len(*h) - 1
	g := (*h)[last]
	(*h)[last], *h = nil, (*h)[:last]
	return g
}
