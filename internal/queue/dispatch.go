package queue

import "github.com/trunkline/trunkline/internal/state"

// arrive puts a message on the shelf when its time has come.
func (q *queue) arrive(i *item, now int64) {
	i.due = max(i.due, i.deliverAt) // the leader before may have granted it ahead, without having read it
	switch {
	case i.due > now:
		i.place = delayed
		q.clock.set(alarm{at: i.due, i: i})
	case i.first:
		q.shelf.back(i)
	default:
		q.shelf.put(i)
	}
}

// handOut gives what is ready to workers that want it.
func (q *queue) handOut() {
	now := q.m.wall()
	for q.shelf.lone > 0 {
		w := q.s.reserveAlone(q)
		if w == nil {
			break
		}
		i := q.shelf.nextAlone()
		switch {
		case i == nil:
			q.s.clearSuspect(w)
			q.s.unused(w, 1)
		case i.expired(now):
			q.s.clearSuspect(w)
			q.s.unused(w, 1)
			q.end(i, state.Expired, "")
		default:
			i.isolated = w
			q.grant(w, []*item{i})
		}
	}
	for left := maxStep; left > 0 && q.shelf.count > 0; {
		w, n := q.s.reserve(q, min(left, q.shelf.count))
		if w == nil {
			return
		}
		all := q.ready(n, now)
		q.s.unused(w, n-len(all))
		if len(all) == 0 {
			return
		}
		q.grant(w, all)
		left -= len(all)
	}
}

// ready takes up to n messages from the shelf.
func (q *queue) ready(n int, now int64) (all []*item) {
	open, _ := q.st.Jobs()
	fresh := state.MaxOpenJobs - open // so many may be tried for the first time
	var over []*item
	for len(all) < n {
		i := q.shelf.next()
		switch {
		case i == nil:
			n = 0
		case i.expired(now):
			q.end(i, state.Expired, "")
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
		q.shelf.back(i)
	}
	return all
}

// grant hands messages to a worker, once that is committed: in the order given, a parcel for each row of rising offsets.
func (q *queue) grant(w *Worker, all []*item) {
	q.hurry = true
	var p *parcel
	for _, i := range all {
		i.attempts++
		q.hold(i, q.number, w)
		q.change(state.Change{Kind: state.Grant, From: i.offset, Count: 1, Holder: w.holder})
		if p == nil || i.offset < p.offsets[len(p.offsets)-1] || i.lapsed != p.confirm {
			p = q.parcel(i)
			q.parcels = append(q.parcels, handed{w, p})
			continue
		}
		p.add(i)
	}
	q.m.metrics.handed.Add(float64(len(all)))
}
