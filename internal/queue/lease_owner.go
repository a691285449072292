package queue

import "github.com/trunkline/trunkline/protocol"

// leaseOwner is who has a message under a lease.
type leaseOwner struct {
	lease  protocol.Lease
	worker *Worker
}

// saveOwners keeps who has which message for the queue's new beginning.
func (q *queue) saveOwners() {
	if q.owners == nil {
		q.owners = map[protocol.Offset]leaseOwner{}
	}
	q.saveExpiryStates()
	for o, i := range q.items {
		q.endIsolation(i)
		if i.state == stateLeased && i.owner != nil {
			q.owners[o] = leaseOwner{i.lease, i.owner}
		}
	}
}

// pruneOwners forgets claims that are over, as the state says.
func (q *queue) pruneOwners() {
	for o, c := range q.owners {
		if j, _ := q.st.Job(o); j.Lease != c.lease {
			q.s.leasesEnded(c.worker, 1)
			delete(q.owners, o)
		}
	}
}

// takeOwner returns the worker that is known to have a message, and forgets it here.
func (q *queue) takeOwner(o protocol.Offset) *Worker {
	c := q.owners[o]
	delete(q.owners, o)
	return c.worker
}

// noteQueue notes that a queue has handed the worker messages on this stream, or has heard of some; w.mu is held.
func (w *Worker) noteQueue(q *queue) {
	if before, known := w.servedBy[q.tp.Partition]; !known {
		if w.servedBy == nil {
			w.servedBy = map[protocol.Partition]*queue{}
		}
		w.servedBy[q.tp.Partition] = q
	} else if before != q {
		w.servedBy[q.tp.Partition] = nil
	}
}

// servedOnlyBy reports whether no other queue had to do with the partition on this stream. If this broker has led it before, the worker may have named its
// messages to the queue of then, and others may be on their way to it.
func (w *Worker) servedOnlyBy(q *queue) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	before, known := w.servedBy[q.tp.Partition]
	return !known || before == q
}

// releaseUnreceived gives messages to others that were on their way to a worker and did not arrive: it has named all that it has.
func (q *queue) releaseUnreceived(w *Worker) {
	if w.holder == 0 {
		return
	}
	now := q.m.wallMillis()
	_, jobs := q.st.Jobs()
	var lost []*item
	for o, j := range jobs {
		if j.Lease == 0 || j.Holder != w.holder || q.isPregranted(o) {
			continue
		}
		if i := q.findItem(o); i != nil && i.state == stateLeased && i.owner != w {
			lost = append(lost, i)
		}
	}
	for _, i := range lost {
		q.release(i, now, 0)
	}
	q.m.metrics.unreceived.Add(float64(len(lost)))
}
