package queue

import (
	"cmp"
	"slices"

	"github.com/trunkline/trunkline/internal/state"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// progress is what a worker has reported of an attempt. It is not replicated: workers repeat it with every renewal.
type progress uint8

const (
	notBegun  progress = iota
	confirmed          // the worker was allowed to begin, and may have crashed before or after it did
	begun
)

func progressOf(text string) progress {
	switch text {
	case wire.StartText:
		return confirmed
	case wire.BegunText:
		return begun
	}
	return notBegun
}

// lapse takes back a message whose lease has ended, and refunds the attempt unless it is known to have begun.
//
// A poison message can crash its worker before the report is sent, so each refund narrows the search. After the first, the start of the message
// must be confirmed, which clears the thousands that were only prefetched. If it lapses after a confirmation, it becomes a suspect. A worker has
// one suspect at a time, and a suspect's confirmed start counts. A poison message thus gets at most two refunds in a row from one leader.
//
// An attempt counts if the worker reports no starts or is unknown to this leader. A message whose attempt counts becomes a suspect the
// second time in a row, or for its last attempt.
func (q *queue) lapse(i *item, now int64) {
	if i.parcel != nil && !i.parcel.sent.Load() {
		q.release(i, now, 0)
		return
	}
	q.revoke(i)
	q.m.metrics.lapsed.Inc()
	if i.by != nil && i.by.starts && (i.progress == notBegun || i.progress == confirmed && !i.alone) {
		i.alone, i.lapsed = i.alone || i.progress == confirmed, true
		q.release(i, now, 0)
		return
	}
	i.alone, i.lapsed = i.lapsed || i.attempts+1 == q.policy.MaxAttempts, true
	// A pass through dead letters holds all that it does not resend, so it would wait for ever for one that is handed out alone.
	i.alone = i.alone && q.s.key.name != protocol.ResendSubscription
	q.retry(i, now, 0, "its worker did not answer within the lease")
}

// lapseState is what lapse needs to know of a message beyond the replicated state.
type lapseState struct {
	lease         protocol.Lease // to which progress belongs
	progress      progress
	lapsed, alone bool
}

// keepLapseStates saves each lapseState before the queue reloads its state. Otherwise workers that bring different policies at each restart would
// earn a poison message refunds without end.
func (q *queue) keepLapseStates() {
	q.lapseStates = map[protocol.Offset]lapseState{}
	for o, i := range q.items {
		if i.lapsed || i.progress != notBegun {
			q.lapseStates[o] = lapseState{i.lease, i.progress, i.lapsed, i.alone}
		}
	}
}

// restore gives a message the lapseState that it had before the reload.
func (q *queue) restore(i *item) {
	h, ok := q.lapseStates[i.offset]
	if !ok {
		return
	}
	delete(q.lapseStates, i.offset)
	i.lapsed, i.alone = h.lapsed, h.alone
	if j, _ := q.st.Job(i.offset); j.Lease == h.lease {
		i.progress = h.progress
	}
}

// sweepEvery bounds how often all messages are looked at.
const (
	sweepSoonest = 50   // ms
	sweepLatest  = 1000 // ms
)

// sweep ends leases and messages whose time is over. Most are settled long before, so an alarm for each would be waste.
func (q *queue) sweep() {
	own, now := q.m.now(), q.m.wall()
	if q.held+q.valid == 0 || own < q.sweeps {
		return
	}
	next := own + sweepLatest
	var over []*item
	for _, i := range q.items {
		switch {
		case i.place == held && i.until > own:
			next = min(next, i.until)
		case i.place == held || i.expired(now) && i.place != ended:
			over = append(over, i)
		}
	}
	slices.SortFunc(over, func(a, b *item) int { return cmp.Compare(a.offset, b.offset) })
	for _, i := range over {
		if i.place != held {
			q.end(i, state.Expired, "")
			continue
		}
		q.lapse(i, now)
	}
	q.sweeps = max(next, own+sweepSoonest)
}

// leased names one delivery of a message.
type leased struct {
	offset protocol.Offset
	lease  protocol.Lease
}

// revoke records that the lease of a message has lapsed. The state keeps no lease of a finished message, so only this record tells a late verdict from
// a repeated one.
func (q *queue) revoke(i *item) {
	if q.revoked == nil || len(q.revoked) >= state.MaxOpenJobs {
		q.revoked = map[leased]struct{}{}
	}
	q.revoked[leased{i.offset, i.lease}] = struct{}{}
}

func (q *queue) wasRevoked(o protocol.Offset, lease protocol.Lease) bool {
	_, ok := q.revoked[leased{o, lease}]
	return ok
}
