package queue

import (
	"container/heap"
	"slices"

	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/protocol"
)

// itemState is where a message is in its life cycle.
type itemState uint8

const (
	stateReady      itemState = iota // in the ready queue
	stateDelayed                     // waits for its timer, or is between two other states
	stateBlocked                     // waits behind another message of its key
	stateParked                      // its key is parked
	stateLeased                      // a worker holds it
	statePublishing                  // has ended, and its outputs are not published yet
	stateFinal                       // needs nothing more, or has left memory
)

// item is the leader's in-memory state of a message that it has loaded and that is not final.
type item struct {
	offset       protocol.Offset
	key          string
	expires      int64          // Unix ms, 0: never
	lease        protocol.Lease // under which it is held
	lapsed       protocol.Lease // of the latest delivery, if it has expired and its attempt has counted
	leaseEnd     int64          // monotonic ms
	due          int64          // not before, Unix ms
	deliverAt    int64          // set by the publisher; a lower bound for due
	appendedAt   int64          // of its record, Unix ms
	attempts     uint32
	size         uint32 // of its record, uncompressed
	priority     uint8
	state        itemState
	keyed        bool // it has a key
	headOfKey    bool // in an ordered subscription: later messages of its key wait for it
	receiptTo    string
	delivery     *delivery     // carries it while it is leased; nil if unknown
	publisher    string        // identity that asked for the receipt; "": not recorded
	wouldLoop    bool          // its dead letter would go to a topic where it has already failed
	onlyPassed   bool          // an acknowledgement does not handle it
	woken        bool          // while leased: its key may have been woken under the previous leader
	progress     progress      // while leased: what the worker has reported of this attempt
	leaseExpired bool          // the lease of its last attempt expired
	suspect      bool          // it may crash workers, so it never shares one with another suspect
	isolatedOn   *Worker       // the worker whose slot for a suspect it occupies
	owner        *Worker       // the stream on which it was delivered; nil if unknown
	outputs      state.Outputs // still to be published, once it has ended
	flow         *flow         // is charged for the next of them

	heldAt state.HoldPosition // if it is in a list of held messages: a position before it
}

// hasExpiryState reports whether memory holds a fact about expired leases that the replicated state lacks.
func (i *item) hasExpiryState() bool { return i.leaseExpired || i.suspect }

// leasedUnder reports whether a worker holds the message under a lease.
func (i *item) leasedUnder(lease protocol.Lease) bool {
	return i.state == stateLeased && i.lease == lease
}

func (i *item) expired(now int64) bool { return i.expires != 0 && i.expires <= now }

// dequeue takes a message out of the ready queue, and unblocks the next message of its key.
func (q *queue) dequeue(i *item) {
	if i.headOfKey {
		q.countFinished(i.priority)
	}
	if q.ready.remove(i) {
		q.resumeKey(i.key)
	}
}

// removeItem drops a final message from memory.
func (q *queue) removeItem(i *item) {
	q.dequeue(i)
	q.forget(i)
	q.cache.records.remove(i.offset)
	q.garbage++
}

// compact purges messages that ended while they waited, with their timers and those of woken keys. Such entries are
// skipped when they are reached, but they may never be reached. The cost is linear, so compact waits until there is a
// proportional amount of garbage.
func (q *queue) compact() {
	if q.garbage < readAhead+len(q.items)+len(q.ready.parked)+len(q.timers)/2 {
		return
	}
	q.garbage = 0
	q.ready.compact()
	q.timers = slices.DeleteFunc(q.timers, func(a timer) bool {
		switch {
		case a.i != nil:
			return a.i.state != stateDelayed
		case !a.wakes:
			return q.st.Final(a.offset) || q.delayedUntil(a.offset) != a.at
		}
		p := q.ready.parked[a.key]
		return p == nil || p.until != a.at
	})
	heap.Init(&q.timers)
}
