package keyserver

import (
	"container/heap"
	"strings"
	"sync"
	"time"

	"github.com/trunkline/trunkline/internal/engine/keyindex"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
)

// maxTableSize bounds a lease table. It leaves room for leases that have ended and have not been pruned yet.
const maxTableSize = 3 * protocol.MaxLeases

// minPruneSize is the size below which a table is not pruned.
const minPruneSize = 1024

var errLeaseEnded = protocol.Errorf(protocol.CodeLeaseNotFound, "the lease has expired or was revoked")

// lease is the timer of a lease that the partition has, or may have.
type lease struct {
	keyindex.Lease
	deadline time.Time
	index    int // in the heap; -1 while the leader revokes the lease, and after it has been removed

	ending    bool   // its revocation may have been proposed, or it is orphaned
	granting  int    // grants that are in flight
	uncertain bool   // a grant has failed, but may still be committed
	granted   uint64 // the value of leaseTable.grants when its latest grant was answered
}

func (e *lease) ttl() time.Duration {
	return injectEarlyExpiry(time.Duration(e.TTLMillis) * time.Millisecond)
}

// leaseUser is the client of one operation on a lease; see [Client].
type leaseUser struct {
	owner        string
	all, limited bool
}

// usableBy returns why a client may not renew or revoke the lease.
func (e *lease) usableBy(c leaseUser) error {
	account, _, _ := strings.Cut(e.Owner, "/")
	if e.Owner == c.owner || !c.limited && (e.Owner == "" || c.all || account == c.owner) {
		return nil
	}
	return protocol.Errorf(protocol.CodeForbidden, "the lease belongs to another account or identity")
}

// leaseTable holds the timers of one partition's leases.
type leaseTable struct {
	wake chan struct{} // the table is no longer empty, or needs pruning

	mu         sync.Mutex // guards the following and the leases
	byID       map[protocol.LeaseID]*lease
	byDeadline leaseHeap
	grants     uint64 // grants that have been answered
	pruneAt    int    // the size at which the table is pruned
	outage     bool   // a ReadIndex has failed, and the leases have not been extended for that yet
}

// add starts the timer of a new lease. The caller holds t.mu.
func (t *leaseTable) add(l keyindex.Lease) *lease {
	e := &lease{Lease: l, ending: l.Orphaned}
	e.deadline = time.Now().Add(e.ttl())
	t.byID[l.ID] = e
	heap.Push(&t.byDeadline, e)
	if len(t.byID) == 1 || len(t.byID) == t.pruneAt {
		wait.Signal(t.wake)
	}
	return e
}

// remove deletes a lease if it is still in the table. The caller holds t.mu.
func (t *leaseTable) remove(e *lease) {
	if t.byID[e.ID] == e {
		delete(t.byID, e.ID)
	}
	if e.index >= 0 {
		heap.Remove(&t.byDeadline, e.index)
	}
}

// restart gives a lease that is not ending its full time to live. The caller holds t.mu.
func (t *leaseTable) restart(e *lease) {
	e.deadline = time.Now().Add(e.ttl())
	heap.Fix(&t.byDeadline, e.index)
}

// load starts the timers of the leases that earlier leaders granted.
func (t *leaseTable) load(leases []keyindex.Lease) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, l := range leases {
		t.add(l)
	}
	t.pruneAt = 2*len(leases) + minPruneSize
}

// renew restarts the timer of a lease. The outcome holds only if the leadership is confirmed afterwards.
func (t *leaseTable) renew(id protocol.LeaseID, c leaseUser) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	e := t.byID[id]
	if e == nil || e.ending {
		return errLeaseEnded
	}
	if err := e.usableBy(c); err != nil {
		return err
	}
	t.restart(e)
	return nil
}

// beginGrant starts the timer of a lease before its grant is proposed, because the grant may be committed even if it
// fails. A repeated grant is also a renewal, and keeps the owner: the account of an operator token, for example, changes
// when a broker joins.
func (t *leaseTable) beginGrant(id protocol.LeaseID, ttlMillis uint32, c leaseUser) (*lease, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	e := t.byID[id]
	switch {
	case e == nil && len(t.byID) >= maxTableSize:
		return nil, protocol.Errorf(protocol.CodeOverloaded, "too many leases are being granted on the partition")
	case e == nil:
		e = t.add(keyindex.Lease{ID: id, TTLMillis: ttlMillis, Owner: c.owner})
	case e.TTLMillis != ttlMillis || e.usableBy(c) != nil:
		return nil, protocol.Errorf(protocol.CodeInUse, "another lease has the same ID")
	case e.ending:
		return nil, errLeaseEnded
	default:
		t.restart(e)
	}
	e.granting++
	return e, nil
}

// endGrant records the answer to a grant. If it was refused, the lease stays until it is pruned or expires.
func (t *leaseTable) endGrant(e *lease, uncertain bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.grants++
	e.granting, e.granted, e.uncertain = e.granting-1, t.grants, e.uncertain || uncertain
}

// beginRevoke refuses further renewals of a lease, and returns nil if there is none. The revocation is final unless a
// grant is in flight, which could overtake it.
func (t *leaseTable) beginRevoke(id protocol.LeaseID, c leaseUser) (e *lease, final bool, err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if e = t.byID[id]; e == nil {
		return nil, false, nil
	}
	if err := e.usableBy(c); err != nil {
		return nil, false, err
	}
	e.ending = true
	return e, e.granting == 0, nil
}

// revoked removes a lease whose final revocation has been committed.
func (t *leaseTable) revoked(e *lease) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.remove(e)
}

// takeExpired decides that up to limit leases whose deadline is not after now have expired. The caller must pass each
// of them to revoked or retry.
func (t *leaseTable) takeExpired(now time.Time, limit int) (expired []*lease) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for len(t.byDeadline) > 0 && len(expired) < limit && !t.byDeadline[0].deadline.After(now) {
		e := t.byDeadline[0]
		if e.granting > 0 { // the grant could overtake the revocation
			e.deadline = time.Now().Add(checkInterval)
			heap.Fix(&t.byDeadline, 0)
			continue
		}
		heap.Pop(&t.byDeadline)
		e.ending = true
		expired = append(expired, e)
	}
	return expired
}

// retry schedules another revocation of an expired lease.
func (t *leaseTable) retry(e *lease) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.byID[e.ID] == e {
		e.deadline = time.Now().Add(checkInterval)
		heap.Push(&t.byDeadline, e)
	}
}

// extend makes up for the time d, in which clients could not renew. A lease gets its full time to live if d is at least
// that long. The others only get d back, or frequent short pauses would keep a vanished client's lease alive for ever.
func (t *leaseTable) extend(d time.Duration) {
	t.mu.Lock()
	defer t.mu.Unlock()
	now := time.Now()
	for _, e := range t.byDeadline {
		switch {
		case e.ending:
		case d >= e.ttl():
			e.deadline = now.Add(e.ttl())
		default:
			e.deadline = now.Add(min(e.deadline.Sub(now)+d, e.ttl()))
		}
	}
	heap.Init(&t.byDeadline)
}

// noteOutage records that clients may be unable to renew their leases.
func (t *leaseTable) noteOutage() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.outage = t.outage || len(t.byID) > 0
}

// endOutage reports whether there was an outage.
func (t *leaseTable) endOutage() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	was := t.outage
	t.outage = false
	return was
}

// status returns the earliest deadline, which is zero if there is none, and whether there is an outage.
func (t *leaseTable) status() (earliest time.Time, outage bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if len(t.byDeadline) > 0 {
		earliest = t.byDeadline[0].deadline
	}
	return earliest, t.outage
}

// prune removes the leases that records have released or that were refused, once the table has doubled in size. It
// calls current for the leases that the partition has.
func (t *leaseTable) prune(current func() ([]keyindex.Lease, error)) error {
	t.mu.Lock()
	needed, before := len(t.byID) >= t.pruneAt, t.grants
	t.mu.Unlock()
	if !needed {
		return nil
	}
	leases, err := current()
	if err != nil {
		return err
	}
	live := make(map[protocol.LeaseID]bool, len(leases))
	for _, l := range leases {
		live[l.ID] = true
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	for id, e := range t.byID {
		if !live[id] && e.granting == 0 && !e.uncertain && e.granted <= before {
			t.remove(e)
		}
	}
	t.pruneAt = min(2*len(t.byID)+minPruneSize, maxTableSize)
	return nil
}

// leaseHeap implements heap.Interface with the earliest deadline first.
type leaseHeap []*lease

func (h *leaseHeap) Len() int { return len(*h) }

func (h *leaseHeap) Less(i, j int) bool { return (*h)[i].deadline.Before((*h)[j].deadline) }

func (h *leaseHeap) Swap(i, j int) {
	s := *h
	s[i], s[j] = s[j], s[i]
	s[i].index, s[j].index = i, j
}

func (h *leaseHeap) Push(x any) {
	e := x.(*lease)
	e.index = len(*h)
	*h = append(*h, e)
}

func (h *leaseHeap) Pop() any {
	s, last := *h, len(*h)-1
	e := s[last]
	s[last], *h, e.index = nil, s[:last], -1
	return e
}
