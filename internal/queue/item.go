package queue

import (
	"container/heap"
	"slices"

	"github.com/trunkline/trunkline/internal/state"
	"github.com/trunkline/trunkline/protocol"
)

// place says where a message is.
type place uint8

const (
	waiting place = iota // on the shelf, ready to be handed out
	delayed              // until its alarm, or on its way to another place
	lined                // behind another message of its key
	penned               // its key is parked
	held                 // by a worker
	ended                // and its letters are still to be sent
	gone                 // final
)

// item is what the leader knows of a message that it has read and that is not final.
type item struct {
	offset    protocol.Offset
	key       string
	expires   int64          // Unix ms, 0: never
	lease     protocol.Lease // by which it is held
	until     int64          // when the lease ends, ms of the queue's own time
	due       int64          // not before, Unix ms
	deliverAt int64          // what its publisher said: due is never less
	attempts  uint32
	priority  uint8
	place     place
	keyed     bool // it has a key
	first     bool // of its key, if they are ordered: others wait behind it
	receiptTo string
	parcel    *parcel       // that carries it while it is held, nil if that is not known
	publisher string        // identity that asked for the receipt; "": not recorded
	comesBack bool          // its dead letter would go to where it has died before
	woken     bool          // while it is held: its key may have been woken under the leader before
	progress  progress      // while it is held: what its worker has reported of this attempt
	lapsed    bool          // the worker of its last attempt vanished
	alone     bool          // it may crash workers, so it never shares one with another such message
	isolated  *Worker       // whose place for such a message it occupies
	by        *Worker       // whose stream it was handed out on, nil: of before
	letters   state.Outputs // that are still to be sent, since it has ended
}

func (i *item) expired(now int64) bool { return i.expires != 0 && i.expires <= now }

// forget drops a message that is final.
func (q *queue) forget(i *item) {
	q.shelf.drop(i)
	if i.expires != 0 {
		q.valid--
	}
	delete(q.items, i.offset)
	q.litter++
}

// tidy lets go of messages that ended where they waited, and of their alarms and those of woken keys. Whoever comes to them passes over them, but nobody
// may come. It costs as much as there is, so it waits until as much may be gone.
func (q *queue) tidy() {
	if q.litter < window+len(q.items)+len(q.shelf.pens) {
		return
	}
	q.litter = 0
	q.shelf.tidy()
	q.clock = slices.DeleteFunc(q.clock, func(a alarm) bool {
		if a.i != nil {
			return a.i.place != delayed
		}
		p := q.shelf.pens[a.key]
		return p == nil || p.until != a.at
	})
	heap.Init(&q.clock)
}
