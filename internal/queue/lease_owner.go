package queue

import "github.com/trunkline/trunkline/protocol"

// claim is who has a message under a lease.
type claim struct {
	lease protocol.Lease
	by    *Worker
}

// remember keeps who has which message for the queue's new beginning.
func (q *queue) remember() {
	if q.claims == nil {
		q.claims = map[protocol.Offset]claim{}
	}
	q.keepLapseStates()
	for o, i := range q.items {
		q.endIsolation(i)
		if i.place == held && i.by != nil {
			q.claims[o] = claim{i.lease, i.by}
		}
	}
}

// recall forgets claims that are over, as the state says.
func (q *queue) recall() {
	for o, c := range q.claims {
		if j, _ := q.st.Job(o); j.Lease != c.lease {
			q.s.returned(c.by, 1)
			delete(q.claims, o)
		}
	}
}

// claimed returns the worker that is known to have a message, and forgets it here.
func (q *queue) claimed(o protocol.Offset) *Worker {
	c := q.claims[o]
	delete(q.claims, o)
	return c.by
}

// deal notes that a queue has handed the worker messages on this stream, or has heard of some; w.mu is held.
func (w *Worker) deal(q *queue) {
	if before, known := w.dealt[q.tp.Partition]; !known {
		if w.dealt == nil {
			w.dealt = map[protocol.Partition]*queue{}
		}
		w.dealt[q.tp.Partition] = q
	} else if before != q {
		w.dealt[q.tp.Partition] = nil
	}
}

// dealtWith reports whether no other queue had to do with the partition on this stream. If this broker has led it before, the worker may have named its
// messages to the queue of then, and others may be on their way to it.
func (w *Worker) dealtWith(q *queue) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	before, known := w.dealt[q.tp.Partition]
	return !known || before == q
}

// unclaimed gives messages to others that were on their way to a worker and did not arrive: it has named all that it has.
func (q *queue) unclaimed(w *Worker) {
	if w.holder == 0 {
		return
	}
	now := q.m.wall()
	_, jobs := q.st.Jobs()
	var lost []*item
	for o, j := range jobs {
		if j.Lease == 0 || j.Holder != w.holder || q.grantedAhead(o) {
			continue
		}
		if i := q.find(o); i != nil && i.place == held && i.by != w {
			lost = append(lost, i)
		}
	}
	for _, i := range lost {
		q.release(i, now, 0)
	}
	q.m.metrics.unclaimed.Add(float64(len(lost)))
}
