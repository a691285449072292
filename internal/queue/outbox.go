package queue

import (
	"context"
	"slices"
	"time"

	"github.com/trunkline/trunkline/internal/state"
	"github.com/trunkline/trunkline/protocol"
)

// route is a kind of record and its destination. Dead letters have none here: they follow the policy.
type route struct {
	kind state.Outputs
	to   string
}

// outbox holds the messages that wait for one route, in the order in which they ended. They stay until their record has arrived.
// Outboxes take turns, so a destination that cannot be written to delays no other.
type outbox struct {
	route
	items []*item
}

// routeOf returns the route of the next record that a message needs.
func (q *queue) routeOf(i *item) route {
	switch {
	case i.letters&state.DeadLetter != 0:
		return route{kind: state.DeadLetter}
	case i.letters&state.Forward != 0:
		to, _ := splitForward(q.st.Reason(i.offset))
		return route{state.Forward, to}
	}
	return route{state.Receipt, i.receiptTo}
}

// sortMail moves the messages that have ended into their outboxes.
func (q *queue) sortMail() {
	m := &q.mail
	if m.outboxes == nil {
		m.outboxes, m.throttled = map[route]*outbox{}, map[string]time.Time{}
	}
	for _, i := range m.due {
		r := q.routeOf(i)
		if m.outboxes[r] == nil {
			m.outboxes[r] = &outbox{route: r}
			m.ready = append(m.ready, m.outboxes[r])
		}
		m.outboxes[r].items = append(m.outboxes[r].items, i)
	}
	m.due = nil
}

// pick returns the next outbox of which something may be written or dropped, nil if there is none.
func (q *queue) pick() (*outbox, *admitted) {
	m := &q.mail
	for len(m.ready) > 0 {
		box := m.ready[0]
		m.ready = m.ready[1:]
		box.items = slices.DeleteFunc(box.items, func(i *item) bool { return i.place != ended || i.letters&box.kind == 0 })
		if len(box.items) == 0 {
			q.noteRefusal(box.route, nil)
			if delete(m.outboxes, box.route); len(m.outboxes) == 0 {
				clear(m.throttled)
			}
			continue
		}
		a := q.admit(box)
		if len(a.of)+len(a.dropped) > 0 {
			m.ready = append(m.ready, box)
			return box, a
		}
		if q.noteRefusal(box.route, a.refused); a.refused != nil {
			q.delayed(a.refused)
		}
		q.pauseOutbox(box, a.retry)
	}
	return nil, nil
}

// pauseOutbox gives an outbox that is not in ready its next turn after a while.
func (q *queue) pauseOutbox(box *outbox, d time.Duration) {
	life := q.mail.life
	time.AfterFunc(d, func() {
		q.do(func() {
			if life.Err() == nil {
				q.mail.ready = append(q.mail.ready, box)
			}
		})
	})
}

// noteRefusal records why a route cannot be written to, or with nil that it can. The zero route stands for the batch in flight. Health
// gets one reason for as long as any route has one, so that success on another route does not hide it.
func (q *queue) noteRefusal(r route, err error) {
	m := &q.mail
	if err == nil {
		delete(m.refusals, r)
	} else {
		if m.refusals == nil {
			m.refusals = map[route]error{}
		}
		m.refusals[r] = err
	}
	for _, err = range m.refusals {
		break
	}
	q.mailed(err)
}

// delayed counts and logs a failed attempt to write.
func (q *queue) delayed(err error) {
	q.m.metrics.letters.WithLabelValues("delayed").Inc()
	q.m.delayed.Do(func() {
		q.m.cfg.Log.Warn("dead letters or receipts are delayed", "partition", q.tp, "subscription", q.s.key.name, "error", err)
	})
}

// mail is the letters of messages that have ended. One flight is under way at a time: it is in the state before it is sent, with the sequence
// under which it is sent, and sent until it arrived, by this leader or the next one. So it arrives once.
type mail struct {
	due       []*item // have ended, and are in no outbox yet
	outboxes  map[route]*outbox
	ready     []*outbox            // those that are not paused, in the order of their turns
	throttled map[string]time.Time // until when an identity waits for its quota
	refusals  map[route]error

	busy bool                // a goroutine is at work on some
	of   protocol.Activation // of the subscription: one that was moved or deleted begins new sequences
	life context.Context
	end  context.CancelFunc
}

// add takes in a message that has ended.
func (m *mail) add(i *item, letters state.Outputs) {
	i.place, i.letters = ended, letters
	m.due = append(m.due, i)
}
