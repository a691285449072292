package queue

import "github.com/trunkline/trunkline/protocol"

// hold notes that a message is held under a lease which begins now.
func (q *queue) hold(i *item, lease protocol.Lease, by *Worker) {
	i.place, i.lease, i.by, i.woken = held, lease, by, false
	q.held++
	if i.keyed {
		h := q.keys[i.key]
		if h == nil {
			h = new(hands)
			q.keys[i.key] = h
		}
		h.held++
	}
	q.extend(i, q.leaseOf(by))
}

// leaseOf returns how long the leases of a worker last, in ms. It renews them by the length that it was told, also if the policy has a shorter one since.
func (q *queue) leaseOf(w *Worker) int64 {
	if w == nil {
		return int64(q.policy.LeaseMillis)
	}
	return int64(max(q.policy.LeaseMillis, w.lease))
}

// extend lets the lease of a message end in ms milliseconds.
func (q *queue) extend(i *item, ms int64) {
	i.until = q.m.now() + ms
	if q.held == 1 && q.valid == 0 || i.until < q.sweeps {
		q.sweeps = i.until
	}
}

// free takes a message from who has it.
func (q *queue) free(i *item) {
	if i.place != held {
		return
	}
	q.endIsolation(i)
	if i.by != nil {
		q.s.returned(i.by, 1)
	}
	q.held--
	if i.keyed {
		h := q.keys[i.key]
		if h.held--; h.held == 0 {
			delete(q.keys, i.key)
		}
	}
	i.place, i.lease, i.by, i.parcel, i.progress = delayed, 0, nil, nil, notBegun
}

// endIsolation lets the worker that had a suspect take the next one.
func (q *queue) endIsolation(i *item) {
	if i.isolated != nil {
		q.s.clearSuspect(i.isolated)
		i.isolated = nil
	}
}
