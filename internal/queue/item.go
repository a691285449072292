package queue

import (
	"container/heap"
	"slices"

	"github.com/trunkline/trunkline/internal/state"
	"github.com/trunkline/trunkline/protocol"
)

// itemState says where a message is.
type itemState uint8

const (
	stateReady      itemState = iota // on the shelf, ready to be handed out
	stateDelayed                     // until its alarm, or on its way to another place
	stateBlocked                     // behind another message of its key
	stateParked                      // its key is parked
	stateLeased                      // by a worker
	statePublishing                  // and its letters are still to be sent
	stateFinal                       // final
)

// item is what the leader knows of a message that it has read and that is not final.
type item struct {
	offset       protocol.Offset
	key          string
	expires      int64          // Unix ms, 0: never
	lease        protocol.Lease // by which it is held
	leaseEnd     int64          // when the lease ends, ms of the queue's own time
	due          int64          // not before, Unix ms
	deliverAt    int64          // what its publisher said: due is never less
	attempts     uint32
	priority     uint8
	state        itemState
	keyed        bool // it has a key
	headOfKey    bool // of its key, if they are ordered: others wait behind it
	receiptTo    string
	delivery     *delivery     // that carries it while it is held, nil if that is not known
	publisher    string        // identity that asked for the receipt; "": not recorded
	wouldLoop    bool          // its dead letter would go to where it has died before
	woken        bool          // while it is held: its key may have been woken under the leader before
	progress     progress      // while it is held: what its worker has reported of this attempt
	leaseExpired bool          // the worker of its last attempt vanished
	suspect      bool          // it may crash workers, so it never shares one with another such message
	isolatedOn   *Worker       // whose place for such a message it occupies
	owner        *Worker       // whose stream it was handed out on, nil: of before
	outputs      state.Outputs // that are still to be sent, since it has ended
}

func (i *item) expired(now int64) bool { return i.expires != 0 && i.expires <= now }

// removeItem drops a message that is final.
func (q *queue) removeItem(i *item) {
	q.ready.remove(i)
	if i.expires != 0 {
		q.expiring--
	}
	delete(q.items, i.offset)
	q.garbage++
}

// compact lets go of messages that ended where they waited, and of their alarms and those of woken keys. Whoever comes to them passes over them, but nobody
// may come. It costs as much as there is, so it waits until as much may be gone.
func (q *queue) compact() {
	if q.garbage < readAhead+len(q.items)+len(q.ready.parked) {
		return
	}
	q.garbage = 0
	q.ready.compact()
	q.timers = slices.DeleteFunc(q.timers, func(a timer) bool {
		if a.i != nil {
			return a.i.state != stateDelayed
		}
		p := q.ready.parked[a.key]
		return p == nil || p.until != a.at
	})
	heap.Init(&q.timers)
}
