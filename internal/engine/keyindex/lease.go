package keyindex

import "github.com/trunkline/trunkline/protocol"

func (x *Index) lease(id protocol.LeaseID) *Lease {
	l, err := readLease(x.store, id)
	x.fail(err)
	return l
}

func (l *Lease) usable() bool { return l != nil && !l.Orphaned }

// LeaseTTL returns the time to live of a lease in milliseconds, or 0 if there is no such lease.
func (x *Index) LeaseTTL(id protocol.LeaseID) uint32 {
	if l := x.lease(id); l != nil {
		return l.TTLMillis
	}
	return 0
}

// OrphanLeases sets Lease.Orphaned in all leases, and returns their longest time to live.
func (x *Index) OrphanLeases() (longest uint32) {
	var all []Lease
	x.fail((&View{r: x.store}).AllLeases(func(l Lease) { all = append(all, l) }))
	for _, l := range all {
		l.Orphaned, longest = true, max(longest, l.TTLMillis)
		x.set(row(rowLease, uint64(l.ID)), l.append(nil))
	}
	return longest
}

// Grant creates a lease, and returns 0 or the reason why it cannot. Granting the same lease again does nothing.
func (x *Index) Grant(l Lease) protocol.Code {
	s := x.summary
	if old := x.lease(l.ID); old != nil {
		if old.Orphaned {
			return protocol.CodeLeaseNotFound
		}
		if *old != l {
			return protocol.CodeInUse
		}
		return 0
	}
	// A delayed grant must not revive a released lease, because its expiry would delete the keys that were kept.
	ended, bindings := false, row(rowBinding, uint64(l.ID))
	x.fail(x.store.Scan(bindings, after(bindings), func(_, _ []byte) bool { ended = true; return false }))
	switch {
	case ended:
		return protocol.CodeLeaseNotFound
	case s.MaxLeases != 0 && s.Leases >= s.MaxLeases:
		return protocol.CodeLimitExceeded
	}
	x.set(row(rowLease, uint64(l.ID)), l.append(nil))
	s.Leases++
	return 0
}

// Revoke ends a lease, and returns tombstones for its keys, which the caller must append. If there are too many keys,
// or the index is not current, later sweeps delete the rest.
func (x *Index) Revoke(id protocol.LeaseID, nowMs int64) []Write {
	if !x.endLease(id) {
		return nil
	}
	s, p := sweep{now: nowMs}, pending{lease: id, below: x.summary.Next}
	if !x.summary.Current() || !x.advance(&s, &p) {
		x.enqueue(p)
		x.countRevocations(id, 1)
	}
	return s.tombstones
}

// endLease reports whether the lease existed. Its keys are unaffected.
func (x *Index) endLease(id protocol.LeaseID) bool {
	if x.lease(id) == nil {
		return false
	}
	x.delete(row(rowLease, uint64(id)))
	x.summary.Leases--
	return true
}
