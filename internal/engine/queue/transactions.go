package queue

import (
	"maps"
	"slices"

	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/protocol"
)

// transactionView is what a queue knew of the partition's transactions at the start of an iteration. It may be out of
// date when the iteration's step is applied. The partition then refuses that step and those after it as a whole, and
// the queue reloads.
type transactionView struct {
	acks    map[protocol.Offset]bool // see Partition.JobAcks
	changed <-chan struct{}          // closed when acks may have changed; nil if the partition has no transactions
}

// followTransactions renews the view, and finishes the jobs whose transactions have committed.
func (q *queue) followTransactions() {
	if !q.p.Transactional() {
		return
	}
	q.transactions.changed = q.p.Appended() // first, so that no change is missed
	q.transactions.acks = q.p.JobAcks(q.s.key.name)
	for _, o := range slices.Sorted(maps.Keys(q.transactions.acks)) {
		if j, _ := q.st.Job(o); !q.transactions.acks[o] || j.Lease == 0 { // without a lease, a step in flight ends it
			continue
		}
		if i := q.findItem(o); i != nil && i.state == stateLeased {
			q.finish(i, state.Done, "")
		}
	}
}

// inTransaction reports whether a transaction acknowledges a job, so that only followTransactions may change it.
func (q *queue) inTransaction(o protocol.Offset) bool {
	_, ok := q.transactions.acks[o]
	return ok
}

// transactionsChanged returns a channel that is closed when followTransactions may have work, or nil. A queue with a
// backlog does not watch the log, so it may notice the partition's very first transaction only at its next sweep.
func (q *queue) transactionsChanged() <-chan struct{} {
	if open, _ := q.st.Jobs(); open == 0 || q.pipelineFull {
		return nil
	}
	return q.transactions.changed
}
