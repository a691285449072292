package queue

import (
	"github.com/trunkline/trunkline/internal/state"
	"github.com/trunkline/trunkline/protocol"
)

// maxAhead bounds the messages that are granted before they are there.
const maxAhead = 1024

// ahead is messages behind the end of the log that were granted to a worker already, because it waits for some. What is published there goes out
// as soon as it is committed, without waiting for another commit. Ordered subscriptions do without: only the first message of a key may ever be
// granted, and nobody knows yet which that will be.
type ahead struct {
	from, to protocol.Offset
	w        *Worker
	lease    protocol.Lease
	in       *landing
}

// landing is the step that grants ahead.
type landing struct {
	over      bool     // guarded by queue.mu, as is the rest
	committed bool     // else it has failed, if it is over
	waiting   []handed // what was handed out before that
}

// grantAhead grants what will be published next, if workers wait for it. It joins the steps that there are: one of its own is only made when nothing is
// granted ahead any more.
func (q *queue) grantAhead() {
	q.passed(q.read)
	if q.policy.Ordered || !q.atEnd || q.shelf.count+q.shelf.lone > 0 || len(q.ahead) > 0 && len(q.step.Changes) == 0 {
		return
	}
	next := q.read
	if n := len(q.ahead); n > 0 {
		next = q.ahead[n-1].to
	}
	open, _ := q.st.Jobs()
	shares := q.s.waiting(min(maxAhead, state.MaxOpenJobs-open) - int(next-q.read))
	if len(shares) == 0 {
		return
	}
	q.hurry = q.hurry || len(q.ahead) == 0
	in := new(landing)
	for _, s := range shares {
		to := next + protocol.Offset(s.n)
		q.change(state.Change{Kind: state.Grant, From: next, Count: uint32(s.n), Holder: s.w.holder})
		q.ahead = append(q.ahead, ahead{next, to, s.w, q.number, in})
		next = to
	}
	q.after = append(q.after, func(ok bool) { q.landed(in, ok) })
}

// passed forgets grants of messages below o.
func (q *queue) passed(o protocol.Offset) {
	for len(q.ahead) > 0 && q.ahead[0].to <= o {
		q.ahead = q.ahead[1:]
	}
	if len(q.ahead) > 0 {
		q.ahead[0].from = max(q.ahead[0].from, o)
	}
}

// grantedAhead reports whether a message that was not read yet was granted ahead.
func (q *queue) grantedAhead(o protocol.Offset) bool {
	n := len(q.ahead)
	return n > 0 && q.ahead[0].from <= o && o < q.ahead[n-1].to
}

// landed hands out what waited for the commit of its grant.
func (q *queue) landed(in *landing, ok bool) {
	q.mu.Lock()
	waiting := in.waiting
	in.over, in.committed, in.waiting = true, ok, nil
	q.mu.Unlock()
	for _, h := range waiting {
		h.settle(ok)
	}
}

// arriveEarly hands out a message that was granted ahead, if it may go out now and its worker still wants one. Else it takes the grant back, and returns
// false. A message of another epoch was published under the next leader, who has ended the grant: this broker was deposed and has not heard of it yet.
func (q *queue) arriveEarly(i *item, epoch protocol.Epoch, now int64) bool {
	q.passed(i.offset)
	a := q.ahead[0]
	q.passed(i.offset + 1)
	blocked := i.due > now || i.expired(now) || i.keyed && q.shelf.pens[i.key] != nil
	if current, lost, leads := q.p.Leading(); !leads || lost != q.lost || epoch > current {
		blocked = true
	}
	if blocked || q.shelf.count > 0 || !q.s.reserveFrom(a.w) {
		q.change(state.Change{Kind: state.Release, From: i.offset, Count: 1, Held: a.lease})
		return false
	}
	i.attempts = 1
	q.m.metrics.handed.Inc()
	q.hold(i, a.lease, a.w)
	if n := len(q.soon); n > 0 && q.soon[n-1].w == a.w && q.soon[n-1].p.lease == a.lease {
		q.soon[n-1].p.add(i)
		return true
	}
	q.soon = append(q.soon, early{handed{a.w, q.parcel(i)}, a.in})
	return true
}

// early is what goes out as soon as the step has landed by which it was granted ahead.
type early struct {
	handed
	in *landing
}

// handEarly hands over what arrived early in this turn.
func (q *queue) handEarly() {
	for _, e := range q.soon {
		q.mu.Lock()
		over, committed := e.in.over, e.in.committed
		if !over {
			e.in.waiting = append(e.in.waiting, e.handed)
		}
		q.mu.Unlock()
		if over {
			e.settle(committed)
		}
	}
	clear(q.soon)
	q.soon = q.soon[:0]
}

// disown takes back what was granted ahead before the queue began anew. What leaders before granted ahead has ended with their term
// (state.Queue.Disown).
func (q *queue) disown() {
	for _, o := range q.jobsFrom(q.untouched) {
		j, _ := q.st.Job(o)
		q.change(state.Change{Kind: state.Release, From: o, Count: 1, Held: j.Lease})
	}
	q.hurry = true
	if !q.propose() {
		q.renew()
	}
}
