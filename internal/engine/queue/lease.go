package queue

import "github.com/trunkline/trunkline/protocol"

// startLease marks a message as held under a lease that starts now.
func (q *queue) startLease(i *item, lease protocol.Lease, by *Worker) {
	i.state, i.lease, i.owner, i.woken = stateLeased, lease, by, false
	q.leased++
	if i.keyed {
		h := q.leasesByKey[i.key]
		if h == nil {
			h = new(keyLeases)
			q.leasesByKey[i.key] = h
		}
		h.count++
	}
	q.extendLease(i, q.leaseMillis(by))
}

// leaseMillis returns the duration of a worker's leases. A worker renews by the duration that it was given when it
// connected, even if the policy has since shortened it.
func (q *queue) leaseMillis(w *Worker) int64 {
	if w == nil {
		return int64(q.policy.LeaseMillis)
	}
	return int64(max(q.policy.LeaseMillis, w.leaseMillis))
}

// extendLease makes the lease of a message expire ms milliseconds from now.
func (q *queue) extendLease(i *item, ms int64) {
	i.leaseEnd = q.m.monotonicMillis() + ms
	if q.leased == 1 || i.leaseEnd < q.nextSweep {
		q.nextSweep = i.leaseEnd
	}
}

// endLease takes a message away from the worker that holds it.
func (q *queue) endLease(i *item) {
	if i.state != stateLeased {
		return
	}
	q.endIsolation(i)
	if i.owner != nil {
		q.s.leasesEnded(i.owner, 1)
	}
	q.leased--
	if i.keyed {
		h := q.leasesByKey[i.key]
		if h.count--; h.count == 0 {
			delete(q.leasesByKey, i.key)
		}
	}
	i.state, i.lease, i.owner, i.delivery, i.progress = stateDelayed, 0, nil, nil, notStarted
}

// endIsolation lets the worker that had a suspect take the next one.
func (q *queue) endIsolation(i *item) {
	if i.isolatedOn != nil {
		q.s.clearSuspect(i.isolatedOn)
		i.isolatedOn = nil
	}
}
