package queue

import (
	"container/heap"
	"math"
	"slices"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/attr"
)

// oldestEvery is how often the oldest message is delivered regardless of priority, so that urgent messages never starve
// the rest.
const oldestEvery = 16

// readyQueue orders the messages that no worker holds by priority and then by age. In an ordered subscription it offers
// one message of a key at a time. It holds back the messages of parked keys.
type readyQueue struct {
	ordered      bool
	byPriority   [attr.LeastPriority + 1]offsetHeap
	count        int     // messages in byPriority
	suspects     []*item // also ready, but each worker gets only one at a time
	suspectCount int     // entries of suspects that are still ready
	keys         map[string]*keyQueue
	parked       map[string]*parkedKey
	dispatched   int // counts towards oldestEvery
}

// keyQueue holds the messages that wait behind the head of a key. It exists while the head is ready, leased or delayed.
type keyQueue struct{ blocked []*item }

// parkedKey holds the messages of a parked key that would otherwise be ready.
type parkedKey struct {
	until int64 // Unix ms, 0: until somebody wakes the key
	items []*item
}

func newReadyQueue(ordered bool) readyQueue {
	return readyQueue{ordered: ordered, keys: map[string]*keyQueue{}, parked: map[string]*parkedKey{}}
}

// add adds a message that has never been delivered.
func (r *readyQueue) add(i *item) {
	if r.ordered && i.keyed {
		if l := r.keys[i.key]; l != nil {
			i.state = stateBlocked
			l.blocked = append(l.blocked, i)
			return
		}
		r.keys[i.key], i.headOfKey = &keyQueue{}, true
	}
	r.addHead(i)
}

// markHead records that a leased or delayed message is the head of its key.
func (r *readyQueue) markHead(i *item) {
	if r.ordered && i.keyed && r.keys[i.key] == nil {
		r.keys[i.key], i.headOfKey = &keyQueue{}, true
	}
}

// addHead adds a message that waits for no other message of its key.
func (r *readyQueue) addHead(i *item) {
	if p := r.parked[i.key]; p != nil && i.keyed {
		i.state = stateParked
		p.items = append(p.items, i)
		return
	}
	i.state = stateReady
	if i.suspect {
		r.suspectCount++
		r.suspects = append(r.suspects, i)
		return
	}
	r.count++
	heap.Push(&r.byPriority[i.priority], i)
}

// next removes and returns the next message to deliver, or nil.
func (r *readyQueue) next() *item {
	for {
		i := r.pop()
		if i == nil {
			return nil
		}
		if r.parked[i.key] == nil || !i.keyed {
			r.dispatched++
			return i
		}
		r.addHead(i) // its key was parked since
	}
}

// nextSuspect removes and returns the next suspect, or nil.
func (r *readyQueue) nextSuspect() *item {
	for len(r.suspects) > 0 {
		i := r.suspects[0]
		r.suspects[0] = nil
		r.suspects = r.suspects[1:]
		if i.state != stateReady {
			continue
		}
		r.suspectCount--
		i.state = stateDelayed
		if r.parked[i.key] == nil || !i.keyed {
			return i
		}
		r.addHead(i)
	}
	return nil
}

// pop removes and returns the first message of the heaps that is still ready.
func (r *readyQueue) pop() *item {
	for {
		from := r.nextPriority()
		if from < 0 {
			return nil
		}
		if i := heap.Pop(&r.byPriority[from]).(*item); i.state == stateReady {
			r.count--
			i.state = stateDelayed
			return i
		}
	}
}

// nextPriority returns the priority to deliver from next, or -1 if all heaps are empty.
func (r *readyQueue) nextPriority() int {
	oldest := r.dispatched%oldestEvery == oldestEvery-1
	chosen, age := -1, protocol.Offset(math.MaxUint64)
	for p := range r.byPriority {
		if len(r.byPriority[p]) == 0 {
			continue
		}
		if !oldest {
			return p
		}
		if o := r.byPriority[p][0].offset; o < age {
			chosen, age = p, o
		}
	}
	return chosen
}

// remove marks a message as final, whatever its state, and unblocks the next message of its key. It is idempotent.
func (r *readyQueue) remove(i *item) {
	switch {
	case i.state == stateReady && i.suspect:
		r.suspectCount--
	case i.state == stateReady:
		r.count--
	}
	i.state = stateFinal
	if !i.headOfKey {
		return
	}
	i.headOfKey = false
	l := r.keys[i.key]
	for len(l.blocked) > 0 {
		next := l.blocked[0]
		l.blocked[0] = nil
		if l.blocked = l.blocked[1:]; next.state == stateBlocked {
			next.headOfKey = true
			r.addHead(next)
			return
		}
	}
	delete(r.keys, i.key)
}

// compact purges the entries of removed messages.
func (r *readyQueue) compact() {
	keep := func(all []*item, at itemState) []*item {
		return slices.DeleteFunc(all, func(i *item) bool { return i.state != at })
	}
	for p := range r.byPriority {
		r.byPriority[p] = keep(r.byPriority[p], stateReady)
		heap.Init(&r.byPriority[p])
	}
	r.suspects = keep(r.suspects, stateReady)
	for _, l := range r.keys {
		l.blocked = keep(l.blocked, stateBlocked)
	}
	for _, p := range r.parked {
		p.items = keep(p.items, stateParked)
	}
}

// park makes the messages of a key wait.
func (r *readyQueue) park(key string, until int64) {
	if p := r.parked[key]; p != nil {
		p.until = until
		return
	}
	r.parked[key] = &parkedKey{until: until}
}

// wake makes them ready again. It reports whether the key was parked.
func (r *readyQueue) wake(key string) bool {
	p := r.parked[key]
	if p == nil {
		return false
	}
	delete(r.parked, key)
	for _, i := range p.items {
		if i.state == stateParked {
			r.addHead(i)
		}
	}
	return true
}

// offsetHeap is a min-heap of messages by offset.
type offsetHeap []*item

func (h offsetHeap) Len() int           { return len(h) }
func (h offsetHeap) Less(i, j int) bool { return h[i].offset < h[j].offset }
func (h offsetHeap) Swap(i, j int)      { h[i], h[j] = h[j], h[i] }
func (h *offsetHeap) Push(x any)        { *h = append(*h, x.(*item)) }
func (h *offsetHeap) Pop() any {
	last := len(*h) - 1
	i := (*h)[last]
	(*h)[last] = nil
	*h = (*h)[:last]
	return i
}
