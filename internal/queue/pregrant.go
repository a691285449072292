package queue

import (
	"github.com/trunkline/trunkline/internal/state"
	"github.com/trunkline/trunkline/protocol"
)

// maxPregrants bounds the messages that are granted before they are there.
const maxPregrants = 1024

// pregrant is messages behind the end of the log that were granted to a worker already, because it waits for some. What is published there goes out
// as soon as it is committed, without waiting for another commit. Ordered subscriptions do without: only the first message of a key may ever be
// granted, and nobody knows yet which that will be.
type pregrant struct {
	from, to protocol.Offset
	w        *Worker
	lease    protocol.Lease
	step     *pregrantStep
}

// pregrantStep is the step that grants ahead.
type pregrantStep struct {
	done      bool              // guarded by queue.mu, as is the rest
	committed bool              // else it has failed, if it is over
	waiting   []pendingDelivery // what was handed out before that
}

// pregrant grants what will be published next, if workers wait for it. It joins the steps that there are: one of its own is only made when nothing is
// granted ahead any more.
func (q *queue) pregrant() {
	q.trimPregrants(q.scanPos)
	if q.policy.Ordered || !q.atEnd || q.ready.count+q.ready.suspectCount > 0 || len(q.pregrants) > 0 && len(q.step.Changes) == 0 {
		return
	}
	next := q.scanPos
	if n := len(q.pregrants); n > 0 {
		next = q.pregrants[n-1].to
	}
	open, _ := q.st.Jobs()
	shares := q.s.allot(min(maxPregrants, state.MaxOpenJobs-open) - int(next-q.scanPos))
	if len(shares) == 0 {
		return
	}
	q.flush = q.flush || len(q.pregrants) == 0
	in := new(pregrantStep)
	for _, s := range shares {
		to := next + protocol.Offset(s.n)
		q.addChange(state.Change{Kind: state.Grant, From: next, Count: uint32(s.n), Holder: s.w.holder})
		q.pregrants = append(q.pregrants, pregrant{next, to, s.w, q.stepNumber, in})
		next = to
	}
	q.callbacks = append(q.callbacks, func(ok bool) { q.pregrantDone(in, ok) })
}

// trimPregrants forgets grants of messages below o.
func (q *queue) trimPregrants(o protocol.Offset) {
	for len(q.pregrants) > 0 && q.pregrants[0].to <= o {
		q.pregrants = q.pregrants[1:]
	}
	if len(q.pregrants) > 0 {
		q.pregrants[0].from = max(q.pregrants[0].from, o)
	}
}

// isPregranted reports whether a message that was not read yet was granted ahead.
func (q *queue) isPregranted(o protocol.Offset) bool {
	n := len(q.pregrants)
	return n > 0 && q.pregrants[0].from <= o && o < q.pregrants[n-1].to
}

// pregrantDone hands out what waited for the commit of its grant.
func (q *queue) pregrantDone(in *pregrantStep, ok bool) {
	q.mu.Lock()
	waiting := in.waiting
	in.done, in.committed, in.waiting = true, ok, nil
	q.mu.Unlock()
	for _, h := range waiting {
		h.complete(ok)
	}
}

// usePregrant hands out a message that was granted ahead, if it may go out now and its worker still wants one. Else it takes the grant back, and returns
// false. A message of another epoch was published under the next leader, who has ended the grant: this broker was deposed and has not heard of it yet.
func (q *queue) usePregrant(i *item, epoch protocol.Epoch, now int64) bool {
	q.trimPregrants(i.offset)
	a := q.pregrants[0]
	q.trimPregrants(i.offset + 1)
	blocked := i.due > now || i.expired(now) || i.keyed && q.ready.parked[i.key] != nil
	if current, lost, leads := q.p.Leading(); !leads || lost != q.lost || epoch > current {
		blocked = true
	}
	if blocked || q.ready.count > 0 || !q.s.reserveFrom(a.w) {
		q.addChange(state.Change{Kind: state.Release, From: i.offset, Count: 1, Held: a.lease})
		return false
	}
	i.attempts = 1
	q.m.metrics.delivered.Inc()
	q.startLease(i, a.lease, a.w)
	if n := len(q.pregranted); n > 0 && q.pregranted[n-1].w == a.w && q.pregranted[n-1].d.lease == a.lease {
		q.pregranted[n-1].d.add(i)
		return true
	}
	q.pregranted = append(q.pregranted, pregrantedDelivery{pendingDelivery{a.w, q.newDelivery(i)}, a.step})
	return true
}

// pregrantedDelivery is what goes out as soon as the step has landed by which it was granted ahead.
type pregrantedDelivery struct {
	pendingDelivery
	step *pregrantStep
}

// deliverPregranted hands over what arrived early in this turn.
func (q *queue) deliverPregranted() {
	for _, e := range q.pregranted {
		q.mu.Lock()
		over, committed := e.step.done, e.step.committed
		if !over {
			e.step.waiting = append(e.step.waiting, e.pendingDelivery)
		}
		q.mu.Unlock()
		if over {
			e.complete(committed)
		}
	}
	clear(q.pregranted)
	q.pregranted = q.pregranted[:0]
}

// releasePregrants takes back what was granted ahead before the queue began anew. What leaders before granted ahead has ended with their term
// (state.Queue.Disown).
func (q *queue) releasePregrants() {
	for _, o := range q.openOffsetsFrom(q.undeliveredFrom) {
		j, _ := q.st.Job(o)
		q.addChange(state.Change{Kind: state.Release, From: o, Count: 1, Held: j.Lease})
	}
	q.flush = true
	if !q.propose() {
		q.requestReload()
	}
}
