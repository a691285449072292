package queue

import "github.com/trunkline/trunkline/protocol"

// leaseOwner is the worker that holds a message, and its lease.
type leaseOwner struct {
	lease  protocol.Lease
	worker *Worker // nil if an earlier leader granted the lease
	end    int64   // see item.leaseEnd
}

// saveOwners saves which worker holds which message, for use after a reload.
func (q *queue) saveOwners() {
	if q.owners == nil {
		q.owners = map[protocol.Offset]leaseOwner{}
	}
	q.saveExpiryStates()
	for o, i := range q.items {
		q.endIsolation(i)
		if i.state == stateLeased {
			q.owners[o] = leaseOwner{i.lease, i.owner, i.leaseEnd}
		}
	}
}

// pruneOwners drops the saved owners whose lease has ended according to the state.
func (q *queue) pruneOwners() {
	for o, c := range q.owners {
		if j, _ := q.st.Job(o); j.Lease != c.lease {
			q.s.leasesEnded(c.worker, 1)
			delete(q.owners, o)
		}
	}
}

// takeOwner removes and returns the saved owner of a message.
func (q *queue) takeOwner(o protocol.Offset) leaseOwner {
	c := q.owners[o]
	delete(q.owners, o)
	return c
}

// isConnected reports whether a worker is known and still has its stream.
func (s *subscription) isConnected(w *Worker) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return w != nil && !w.removed
}

// noteQueue records that q has delivered messages or received verdicts on this stream; w.mu is held.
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

// servedOnlyBy reports whether no other queue has served q's partition on this stream. If this broker led the partition
// before, the worker may have renewed its leases with the earlier queue, and more messages may be in transit.
func (w *Worker) servedOnlyBy(q *queue) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	before, known := w.servedBy[q.tp.Partition]
	return !known || before == q
}

// releaseUnreceived releases the messages that were granted to a worker and never reached it. The worker has just
// renewed all leases that it knows of.
func (q *queue) releaseUnreceived(w *Worker) {
	if w.holder == 0 {
		return
	}
	now := q.m.steadyMillis()
	_, jobs := q.st.Jobs()
	var lost []*item
	for o, j := range jobs {
		grantedToWorker := j.Lease != 0 && j.Holder == w.holder
		if !grantedToWorker || q.isPregranted(o) || q.inTransaction(o) {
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
