package queue

import (
	"container/heap"
	"math"
	"slices"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/attr"
)

// oldestEvery is how often the oldest message goes out although more urgent ones wait, so that urgent ones never starve the rest.
const oldestEvery = 16

// readyQueue orders the messages that nobody holds: by priority, then by age; of a key one after the other, if ordered. Messages of a parked key
// wait in its pen.
type readyQueue struct {
	ordered      bool
	byPriority   [attr.LeastPriority + 1]offsetHeap
	count        int     // of those in ready
	suspects     []*item // ready, too, but each worker gets only one of them at a time
	suspectCount int     // of these
	keys         map[string]*keyQueue
	parked       map[string]*parkedKey
	dispatched   int // counts towards oldestEvery
}

// keyQueue is the messages of one key, if they are ordered. It is there while one of them is ready, held or delayed.
type keyQueue struct{ blocked []*item }

// parkedKey is the messages of a parked key that would be ready.
type parkedKey struct {
	until int64 // Unix ms, 0: until somebody wakes the key
	items []*item
}

func newReadyQueue(ordered bool) readyQueue {
	return readyQueue{ordered: ordered, keys: map[string]*keyQueue{}, parked: map[string]*parkedKey{}}
}

// add takes a message in that nobody had yet.
func (s *readyQueue) add(i *item) {
	if s.ordered && i.keyed {
		if l := s.keys[i.key]; l != nil {
			i.state = stateBlocked
			l.blocked = append(l.blocked, i)
			return
		}
		s.keys[i.key], i.headOfKey = &keyQueue{}, true
	}
	s.addHead(i)
}

// markHead notes that a message which is held or delayed is the first of its key.
func (s *readyQueue) markHead(i *item) {
	if s.ordered && i.keyed && s.keys[i.key] == nil {
		s.keys[i.key], i.headOfKey = &keyQueue{}, true
	}
}

// addHead takes a message in that is the first of its key.
func (s *readyQueue) addHead(i *item) {
	if p := s.parked[i.key]; p != nil && i.keyed {
		i.state = stateParked
		p.items = append(p.items, i)
		return
	}
	i.state = stateReady
	if i.suspect {
		s.suspectCount++
		s.suspects = append(s.suspects, i)
		return
	}
	s.count++
	heap.Push(&s.byPriority[i.priority], i)
}

// next takes out the message to hand out next, nil if there is none.
func (s *readyQueue) next() *item {
	for {
		i := s.pop()
		if i == nil {
			return nil
		}
		if s.parked[i.key] == nil || !i.keyed {
			s.dispatched++
			return i
		}
		s.addHead(i) // its key was parked since
	}
}

// nextSuspect takes out one that must be handed out alone.
func (s *readyQueue) nextSuspect() *item {
	for len(s.suspects) > 0 {
		i := s.suspects[0]
		s.suspects[0] = nil
		s.suspects = s.suspects[1:]
		if i.state != stateReady {
			continue
		}
		s.suspectCount--
		i.state = stateDelayed
		if s.parked[i.key] == nil || !i.keyed {
			return i
		}
		s.addHead(i)
	}
	return nil
}

// pop takes the first of the heaps' messages that still waits.
func (s *readyQueue) pop() *item {
	for {
		from := s.nextPriority()
		if from < 0 {
			return nil
		}
		if i := heap.Pop(&s.byPriority[from]).(*item); i.state == stateReady {
			s.count--
			i.state = stateDelayed
			return i
		}
	}
}

// nextPriority returns the priority whose first message is next, -1 if there is none.
func (s *readyQueue) nextPriority() int {
	oldest := s.dispatched%oldestEvery == oldestEvery-1
	chosen, age := -1, protocol.Offset(math.MaxUint64)
	for p := range s.byPriority {
		if len(s.byPriority[p]) == 0 {
			continue
		}
		if !oldest {
			return p
		}
		if o := s.byPriority[p][0].offset; o < age {
			chosen, age = p, o
		}
	}
	return chosen
}

// remove forgets a message that has ended, wherever it is, and lets the next one of its key follow, once.
func (s *readyQueue) remove(i *item) {
	switch {
	case i.state == stateReady && i.suspect:
		s.suspectCount--
	case i.state == stateReady:
		s.count--
	}
	i.state = stateFinal
	if !i.headOfKey {
		return
	}
	i.headOfKey = false
	l := s.keys[i.key]
	for len(l.blocked) > 0 {
		next := l.blocked[0]
		l.blocked[0] = nil
		if l.blocked = l.blocked[1:]; next.state == stateBlocked {
			next.headOfKey = true
			s.addHead(next)
			return
		}
	}
	delete(s.keys, i.key)
}

// compact takes out what was dropped.
func (s *readyQueue) compact() {
	keep := func(all []*item, at itemState) []*item {
		return slices.DeleteFunc(all, func(i *item) bool { return i.state != at })
	}
	for p := range s.byPriority {
		s.byPriority[p] = keep(s.byPriority[p], stateReady)
		heap.Init(&s.byPriority[p])
	}
	s.suspects = keep(s.suspects, stateReady)
	for _, l := range s.keys {
		l.blocked = keep(l.blocked, stateBlocked)
	}
	for _, p := range s.parked {
		p.items = keep(p.items, stateParked)
	}
}

// park makes the messages of a key wait.
func (s *readyQueue) park(key string, until int64) {
	if p := s.parked[key]; p != nil {
		p.until = until
		return
	}
	s.parked[key] = &parkedKey{until: until}
}

// wake makes them ready again. It reports whether the key was parked.
func (s *readyQueue) wake(key string) bool {
	p := s.parked[key]
	if p == nil {
		return false
	}
	delete(s.parked, key)
	for _, i := range p.items {
		if i.state == stateParked {
			s.addHead(i)
		}
	}
	return true
}

// offsetHeap is a heap of messages by age.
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
