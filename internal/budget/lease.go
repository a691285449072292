package budget

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"net"
	"net/netip"
	"slices"
	"time"

	"github.com/trunkline/trunkline/internal/wait"
)

// acquireRetry is how often AcquireSocket looks for room. Only the accepting goroutine of a port waits there.
const acquireRetry = 5 * time.Millisecond

// Demand lists the pools in each of which one kind of connection takes a slot. They must belong to one [SlotTable]. An
// empty Demand has no limit, and its leases are nil.
type Demand []*Slots

// Lease holds the slots of one connection until it is released or revoked. The methods of a nil lease do nothing.
//
// A lease is pending until [Lease.Assign] names its owner. Pending leases use the free slots and the headroom, and
// displace only each other, the oldest of the largest source first. In a full pool, an owner takes the slot of an
// optional lease, or else of the newest lease of the largest account, if that has at least two more than the owner's.
type Lease struct {
	demand   Demand
	revoke   func()
	acquired time.Time

	// The table's mutex guards the following.
	slots                      []slot    // one for each pool of the demand; nil once the lease has ended
	since                      time.Time // when its grace period began
	paused, assigned, optional bool
	err                        error
}

// Owner says who has logged in on a connection.
type Owner struct {
	Account  string
	Operator bool // it may use the reserve
	Optional bool // it can do without this connection
}

// FullError says for which pool a lease was refused or revoked.
type FullError struct {
	name, unit string
	limit      int
}

func (e *FullError) Error() string {
	return fmt.Sprintf("the broker's budget %q is full, with %d %s", e.name, e.limit, e.unit)
}

// Source returns the name under which the pending leases of an address count. One IPv6 host can use a whole /64.
func Source(addr net.Addr) string {
	at, _ := netip.ParseAddrPort(addr.String()) // all other kinds of address are one source
	ip := at.Addr().Unmap()
	network, _ := ip.Prefix(min(ip.BitLen(), 64))
	return network.String()
}

// Limit returns the lowest limit of the pools.
func (d Demand) Limit() int {
	limit := math.MaxInt32
	for _, s := range d {
		limit = min(limit, s.Usage().Limit)
	}
	return limit
}

// Full reports whether one of the pools has reached its limit.
func (d Demand) Full() bool {
	return slices.ContainsFunc(d, func(s *Slots) bool { u := s.Usage(); return u.Used >= u.Limit })
}

// HalfFree reports whether the leases, including the pending ones, take less than half of each pool.
func (d Demand) HalfFree() bool {
	return !slices.ContainsFunc(d, func(s *Slots) bool { u := s.Usage(); return u.Used+u.Waiting >= u.Limit/2 })
}

// TryAcquire returns a pending lease, or a [*FullError]. If the lease is revoked, its slots pass to another at once, so
// revoke must free them without waiting for the peer. It may be called before TryAcquire has returned.
func (d Demand) TryAcquire(source string, revoke func()) (*Lease, error) {
	return d.acquire(source, revoke, true)
}

// AcquireSocket returns a pending lease whose revocation closes a socket. It waits for room, so that further clients stay
// in the kernel's backlog, where they keep their order and need no descriptor. If ctx ends first, it closes the socket.
func (d Demand) AcquireSocket(ctx context.Context, socket net.Conn) (*Lease, error) {
	source, revoke := Source(socket.RemoteAddr()), func() { socket.Close() }
	l, err := d.acquire(source, revoke, true)
	for err != nil && wait.For(ctx, acquireRetry) {
		l, err = d.acquire(source, revoke, false)
	}
	if err != nil {
		revoke()
	}
	return l, err
}

func (d Demand) acquire(source string, revoke func(), countDenial bool) (l *Lease, _ error) {
	if len(d) == 0 {
		return l, nil
	}
	now := time.Now()
	l = &Lease{demand: d, revoke: revoke, acquired: now, since: now, slots: make([]slot, len(d))}
	defer l.lock().unlock()
	switch full := l.place(source, func(s *Slots) (*ranking, *Lease) { return s.placePending(source) }); {
	case full == nil:
		return l, nil
	case countDenial:
		return nil, full.deny(l)
	default:
		return nil, &FullError{full.name, full.unit, full.limit}
	}
}

func (l *Lease) lock() *SlotTable {
	t := l.demand[0].table
	t.mu.Lock()
	return t
}

// place moves the lease in all its pools. If one has no place, it changes nothing and returns that pool.
func (l *Lease) place(name string, find func(*Slots) (*ranking, *Lease)) (full *Slots) {
	places := make([]*ranking, len(l.demand))
	for i, s := range l.demand {
		if places[i], _ = find(s); places[i] == nil {
			return s
		}
	}
	for i, s := range l.demand {
		place, victim := find(s) // again, because one victim can make room in several pools
		if victim != nil {
			s.revoke(victim)
		}
		l.slots[i].move(l, cmp.Or(place, places[i]), name)
	}
	return nil
}

// Assign gives a pending lease to its owner. If that fails, the lease stays pending. A lease keeps its first owner.
func (l *Lease) Assign(o Owner) error {
	if l == nil {
		return nil
	}
	defer l.lock().unlock()
	if l.slots == nil {
		return cmp.Or(l.err, net.ErrClosed)
	}
	if l.assigned {
		return nil
	}
	l.optional = o.Optional
	if full := l.place(o.Account, func(s *Slots) (*ranking, *Lease) { return s.placeOwned(o) }); full != nil {
		return full.deny(l)
	}
	l.assigned, l.err = true, nil
	return nil
}

// Pending reports whether the lease still waits for an owner.
func (l *Lease) Pending() bool {
	if l == nil {
		return false
	}
	defer l.lock().unlock()
	return l.slots != nil && !l.assigned
}

// SetOptional changes [Owner.Optional] of an assigned lease.
func (l *Lease) SetOptional(optional bool) {
	if l == nil {
		return
	}
	defer l.lock().unlock()
	l.optional = optional
	for i, at := range l.slots {
		from, to := &l.demand[i].optional, &l.demand[i].required
		if optional {
			from, to = to, from
		}
		if at.ranking == from {
			l.slots[i].move(l, to, at.group.name)
		}
	}
}

// Pause suspends the grace period of a pending lease while its client waits for the broker, and resume restarts it.
func (l *Lease) Pause() (resume func()) {
	set := func(paused bool) {
		if l != nil {
			defer l.lock().unlock()
			l.paused, l.since = paused, time.Now()
		}
	}
	set(true)
	return func() { set(false) }
}

// Err returns a [*FullError] if the lease was revoked or its owner was refused, unless it was optional.
func (l *Lease) Err() error {
	if l == nil {
		return nil
	}
	defer l.lock().unlock()
	return l.err
}

// Release frees the slots, unless the lease has ended already.
func (l *Lease) Release() {
	if l != nil {
		defer l.lock().unlock()
		l.end()
	}
}

func (l *Lease) end() {
	for i := range l.slots {
		l.slots[i].vacate()
	}
	l.slots = nil
}
