package queue

import (
	"cmp"
	"maps"
	"slices"

	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/internal/failpoint"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// progress is what a worker has reported of an attempt. It is not replicated: workers repeat it with every renewal.
type progress uint8

const (
	notStarted     progress = iota
	startConfirmed          // the worker was allowed to begin, and may have crashed before or after it did
	started
)

func progressOf(text string) progress {
	switch text {
	case wire.StartText:
		return startConfirmed
	case wire.BegunText:
		return started
	}
	return notStarted
}

// expireLease releases a message whose lease has expired, and refunds the attempt unless it is known to have begun.
//
// A poison message can crash its worker before the worker reports the start, so each refund narrows the search. After
// the first refund, the start of the message must be confirmed, which clears the messages that were only prefetched. If
// the lease expires after a confirmation, the message becomes a suspect. A worker holds one suspect at a time, and a
// suspect's confirmed start counts. A poison message thus gets at most two refunds in a row from one leader.
//
// An attempt counts if the worker reports no starts. If the worker is unknown to this leader, the previous one may or
// may not have delivered the message. The attempt then counts, so that the next worker expects a duplicate, unless it
// was the last one: a message must not end as exhausted because of an attempt that may never have been made.
//
// A message whose attempt counts becomes a suspect the second time in a row, or for its last attempt.
func (q *queue) expireLease(i *item, now int64) {
	if i.delivery != nil && !i.delivery.sent.Load() {
		q.release(i, now, 0)
		return
	}
	failpoint.Hit("jobLeaseExpired")
	q.revoke(i)
	q.m.metrics.expiredLeases.Inc()
	refund := q.policy.MaxAttempts > 0 && i.attempts >= q.policy.MaxAttempts
	if i.owner != nil {
		mayNotHaveBegun := i.progress == notStarted || i.progress == startConfirmed && !i.suspect
		refund = i.owner.reportsStarts && mayNotHaveBegun
	}
	if refund {
		i.suspect, i.leaseExpired = i.suspect || i.progress == startConfirmed, true
		q.release(i, now, 0)
		return
	}
	i.suspect, i.leaseExpired = i.leaseExpired || i.attempts+1 == q.policy.MaxAttempts, true
	// A pass through dead letters holds all that it does not resend, so it would wait for ever for a suspect.
	i.suspect = i.suspect && q.s.key.name != protocol.ResendSubscription
	i.lapsed = i.lease
	q.retry(i, now, 0, "its worker did not answer within the lease")
}

// expiryState is what expireLease needs to know about a message beyond the replicated state.
type expiryState struct {
	lease                 protocol.Lease // to which progress belongs
	progress              progress
	leaseExpired, suspect bool
}

// saveExpiryStates saves each expiryState before a reload. Otherwise workers that bring a different policy at each
// restart would earn a poison message unlimited refunds. The states of messages that have not been read again since the
// previous reload stay.
func (q *queue) saveExpiryStates() {
	if q.expiryStates == nil {
		q.expiryStates = map[protocol.Offset]expiryState{}
	}
	maps.DeleteFunc(q.expiryStates, func(o protocol.Offset, _ expiryState) bool { return q.st.Final(o) })
	for o, i := range q.items {
		if i.leaseExpired || i.progress != notStarted {
			q.expiryStates[o] = expiryState{i.lease, i.progress, i.leaseExpired, i.suspect}
		}
	}
}

// restoreExpiryState gives a message the expiryState that it had before the reload.
func (q *queue) restoreExpiryState(i *item) {
	h, ok := q.expiryStates[i.offset]
	if !ok {
		return
	}
	delete(q.expiryStates, i.offset)
	i.leaseExpired, i.suspect = h.leaseExpired, h.suspect
	if j, _ := q.st.Job(i.offset); j.Lease == h.lease {
		i.progress = h.progress
	}
}

// minSweepInterval and maxSweepInterval bound how often sweep visits all messages.
const (
	minSweepInterval = 50   // ms
	maxSweepInterval = 1000 // ms
)

// sweep expires leases. Most are settled long before they expire, so a timer for each would be wasteful.
func (q *queue) sweep() {
	own, now := q.m.monotonicMillis(), q.m.steadyMillis()
	if q.leased == 0 || own < q.nextSweep {
		return
	}
	next := own + maxSweepInterval
	var over []*item
	for _, i := range q.items {
		switch {
		case i.state != stateLeased:
		case i.leaseEnd > own:
			next = min(next, i.leaseEnd)
		case !q.inTransaction(i.offset): // otherwise a later sweep expires it if the transaction aborts
			over = append(over, i)
		}
	}
	slices.SortFunc(over, func(a, b *item) int { return cmp.Compare(a.offset, b.offset) })
	for _, i := range over {
		q.expireLease(i, now)
	}
	q.nextSweep = max(next, own+minSweepInterval)
}

// leaseKey identifies one delivery of a message.
type leaseKey struct {
	offset protocol.Offset
	lease  protocol.Lease
}

// revoke records that the lease of a message has expired. The state keeps no lease of a finished message, so only this
// record distinguishes a late verdict from a repeated one.
func (q *queue) revoke(i *item) {
	if q.revoked == nil || len(q.revoked) >= state.MaxOpenJobs {
		q.revoked = map[leaseKey]struct{}{}
	}
	q.revoked[leaseKey{i.offset, i.lease}] = struct{}{}
}

func (q *queue) wasRevoked(o protocol.Offset, lease protocol.Lease) bool {
	_, ok := q.revoked[leaseKey{o, lease}]
	return ok
}
