package queue

import "github.com/trunkline/trunkline/internal/state"

// schedule adds a message to the ready queue if it is due, and sets a timer for it if not.
func (q *queue) schedule(i *item, now int64) {
	i.due = max(i.due, i.deliverAt) // the previous leader may have pregranted it without reading it
	switch {
	case i.due > now:
		q.ready.delay(i)
		q.timers.add(timer{at: i.due, offset: i.offset, i: i})
	case i.headOfKey:
		q.ready.addHead(i)
	case !q.holdBehindList(i):
		q.ready.add(i)
	}
}

// dispatch grants ready messages to workers that have credit.
func (q *queue) dispatch() {
	now := q.m.wallMillis()
	for q.ready.suspectCount > 0 {
		w := q.s.reserveForSuspect(q)
		if w == nil {
			break
		}
		i := q.ready.nextSuspect()
		switch {
		case i == nil:
			q.s.clearSuspect(w)
			q.s.unreserve(w, 1)
		case i.expired(now):
			q.s.clearSuspect(w)
			q.s.unreserve(w, 1)
			q.finish(i, state.Expired, "")
		default:
			i.isolatedOn = w
			q.grant(w, []*item{i})
		}
	}
	for left := maxGrantsPerStep; left > 0 && q.ready.count > 0; {
		w, n := q.s.reserve(q, min(left, q.ready.count))
		if w == nil {
			return
		}
		all := q.takeReady(n, now)
		q.s.unreserve(w, n-len(all))
		if len(all) == 0 {
			return
		}
		q.grant(w, all)
		left -= len(all)
	}
}

// takeReady removes up to n messages from the ready queue.
func (q *queue) takeReady(n int, now int64) (all []*item) {
	open, _ := q.st.Jobs()
	fresh := state.MaxOpenJobs - open // how many may have their first attempt
	var over []*item
	for len(all) < n {
		i := q.ready.next()
		switch {
		case i == nil:
			n = 0
		case i.expired(now):
			q.finish(i, state.Expired, "")
		case i.attempts == 0 && fresh <= 0:
			over = append(over, i)
		default:
			if i.attempts == 0 {
				fresh--
			}
			all = append(all, i)
		}
	}
	for _, i := range over {
		q.ready.addHead(i)
	}
	return all
}

// grant leases messages to a worker, which receives them in the given order once the step is committed. Each run of
// ascending offsets is one delivery.
func (q *queue) grant(w *Worker, all []*item) {
	q.flush = true
	var d *delivery
	for _, i := range all {
		i.attempts++
		q.startLease(i, q.stepNumber, w)
		q.addChange(state.Change{Kind: state.Grant, From: i.offset, Count: 1, Holder: w.holder})
		if d == nil || i.offset < d.offsets[len(d.offsets)-1] || i.leaseExpired != d.confirm {
			d = q.newDelivery(i)
			q.deliveries = append(q.deliveries, pendingDelivery{w, d})
			continue
		}
		d.add(i)
	}
	q.m.metrics.delivered.Add(float64(len(all)))
}
