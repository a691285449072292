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

// shelf orders the messages that nobody holds: by priority, then by age; of a key one after the other, if ordered. Messages of a parked key
// wait in its pen.
type shelf struct {
	ordered bool
	ready   [attr.LeastPriority + 1]offsets
	count   int     // of those in ready
	alone   []*item // ready, too, but each worker gets only one of them at a time
	lone    int     // of these
	lines   map[string]*line
	pens    map[string]*pen
	handed  int // counts towards oldestEvery
}

// line is the messages of one key, if they are ordered. It is there while one of them is ready, held or delayed.
type line struct{ behind []*item }

// pen is the messages of a parked key that would be ready.
type pen struct {
	until int64 // Unix ms, 0: until somebody wakes the key
	items []*item
}

func newShelf(ordered bool) shelf {
	return shelf{ordered: ordered, lines: map[string]*line{}, pens: map[string]*pen{}}
}

// put takes a message in that nobody had yet.
func (s *shelf) put(i *item) {
	if s.ordered && i.keyed {
		if l := s.lines[i.key]; l != nil {
			i.place = lined
			l.behind = append(l.behind, i)
			return
		}
		s.lines[i.key], i.first = &line{}, true
	}
	s.back(i)
}

// claim notes that a message which is held or delayed is the first of its key.
func (s *shelf) claim(i *item) {
	if s.ordered && i.keyed && s.lines[i.key] == nil {
		s.lines[i.key], i.first = &line{}, true
	}
}

// back takes a message in that is the first of its key.
func (s *shelf) back(i *item) {
	if p := s.pens[i.key]; p != nil && i.keyed {
		i.place = penned
		p.items = append(p.items, i)
		return
	}
	i.place = waiting
	if i.alone {
		s.lone++
		s.alone = append(s.alone, i)
		return
	}
	s.count++
	heap.Push(&s.ready[i.priority], i)
}

// next takes out the message to hand out next, nil if there is none.
func (s *shelf) next() *item {
	for {
		i := s.pop()
		if i == nil {
			return nil
		}
		if s.pens[i.key] == nil || !i.keyed {
			s.handed++
			return i
		}
		s.back(i) // its key was parked since
	}
}

// nextAlone takes out one that must be handed out alone.
func (s *shelf) nextAlone() *item {
	for len(s.alone) > 0 {
		i := s.alone[0]
		s.alone[0] = nil
		s.alone = s.alone[1:]
		if i.place != waiting {
			continue
		}
		s.lone--
		i.place = delayed
		if s.pens[i.key] == nil || !i.keyed {
			return i
		}
		s.back(i)
	}
	return nil
}

// pop takes the first of the heaps' messages that still waits.
func (s *shelf) pop() *item {
	for {
		from := s.choose()
		if from < 0 {
			return nil
		}
		if i := heap.Pop(&s.ready[from]).(*item); i.place == waiting {
			s.count--
			i.place = delayed
			return i
		}
	}
}

// choose returns the priority whose first message is next, -1 if there is none.
func (s *shelf) choose() int {
	oldest := s.handed%oldestEvery == oldestEvery-1
	chosen, age := -1, protocol.Offset(math.MaxUint64)
	for p := range s.ready {
		if len(s.ready[p]) == 0 {
			continue
		}
		if !oldest {
			return p
		}
		if o := s.ready[p][0].offset; o < age {
			chosen, age = p, o
		}
	}
	return chosen
}

// drop forgets a message that has ended, wherever it is, and lets the next one of its key follow, once.
func (s *shelf) drop(i *item) {
	switch {
	case i.place == waiting && i.alone:
		s.lone--
	case i.place == waiting:
		s.count--
	}
	i.place = gone
	if !i.first {
		return
	}
	i.first = false
	l := s.lines[i.key]
	for len(l.behind) > 0 {
		next := l.behind[0]
		l.behind[0] = nil
		if l.behind = l.behind[1:]; next.place == lined {
			next.first = true
			s.back(next)
			return
		}
	}
	delete(s.lines, i.key)
}

// tidy takes out what was dropped.
func (s *shelf) tidy() {
	keep := func(all []*item, at place) []*item {
		return slices.DeleteFunc(all, func(i *item) bool { return i.place != at })
	}
	for p := range s.ready {
		s.ready[p] = keep(s.ready[p], waiting)
		heap.Init(&s.ready[p])
	}
	s.alone = keep(s.alone, waiting)
	for _, l := range s.lines {
		l.behind = keep(l.behind, lined)
	}
	for _, p := range s.pens {
		p.items = keep(p.items, penned)
	}
}

// park makes the messages of a key wait.
func (s *shelf) park(key string, until int64) {
	if p := s.pens[key]; p != nil {
		p.until = until
		return
	}
	s.pens[key] = &pen{until: until}
}

// wake makes them ready again. It reports whether the key was parked.
func (s *shelf) wake(key string) bool {
	p := s.pens[key]
	if p == nil {
		return false
	}
	delete(s.pens, key)
	for _, i := range p.items {
		if i.place == penned {
			s.back(i)
		}
	}
	return true
}

// offsets is a heap of messages by age.
type offsets []*item

func (h offsets) Len() int           { return len(h) }
func (h offsets) Less(i, j int) bool { return h[i].offset < h[j].offset }
func (h offsets) Swap(i, j int)      { h[i], h[j] = h[j], h[i] }
func (h *offsets) Push(x any)        { *h = append(*h, x.(*item)) }
func (h *offsets) Pop() any {
	last := len(*h) - 1
	i := (*h)[last]
	(*h)[last] = nil
	*h = (*h)[:last]
	return i
}
