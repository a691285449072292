package queue

import (
	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/internal/failpoint"
	"github.com/trunkline/trunkline/protocol"
)

// startLease marks a message as held under a lease that starts now.
func (q *queue) startLease(i *item, lease protocol.Lease, by *Worker) {
	i.state, i.lease, i.lapsed, i.owner, i.woken = stateLeased, lease, 0, by, false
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

// recordLease stores the duration of a lease for the next leader, unless the policy's covers it. It does nothing for
// the usual grants and renewals.
func (q *queue) recordLease(i *item, ms int64) {
	if ms <= int64(q.policy.LeaseMillis) {
		ms = 0
	}
	if j, _ := q.st.Job(i.offset); int64(j.LeaseMillis) != ms {
		q.addChange(state.Change{Kind: state.Extend, From: i.offset, Count: 1, Held: i.lease, At: ms})
		q.flush = true
	}
}

// restoreLease continues a lease after a reload, or under a new leader, which cannot know how much of it has passed.
// The lease of a connected worker begins again too, because the reload may have refused its renewal.
func (q *queue) restoreLease(i *item, j state.Job) {
	failpoint.Hit("jobLeaseInherited")
	owner, now := q.takeOwner(i.offset), q.m.monotonicMillis()
	q.startLease(i, j.Lease, owner.worker)
	if owner.end == 0 {
		owner.end = now + int64(j.LeaseMillis)
	} else if !q.s.isConnected(owner.worker) {
		q.extendLease(i, owner.end-now)
	}
	i.leaseEnd = max(i.leaseEnd, owner.end)
	if i.leaseEnd-now > int64(j.LeaseMillis) { // the policy may have been shortened
		q.recordLease(i, max(owner.end-now, q.leaseMillis(owner.worker)))
	}
}

// endLease takes a message away from the worker that holds it.
func (q *queue) endLease(i *item) {
	if i.state != stateLeased {
		return
	}
	q.endIsolation(i)
	q.s.leasesEnded(i.owner, 1)
	q.leased--
	if i.keyed {
		h := q.leasesByKey[i.key]
		h.count--
		if h.count == 0 {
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
