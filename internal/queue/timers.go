package queue

import "container/heap"

// alarm wakes a message, or a key, at a time.
type alarm struct {
	at  int64
	i   *item
	key string // of a pen, if i is nil
}

// alarms is a heap of alarms by time.
type alarms []alarm

func (h alarms) Len() int { return len(h) }

func (h alarms) Swap(i, j int) { h[i], h[j] = h[j], h[i] }

func (h *alarms) Push(x any) { *h = append(*h, x.(alarm)) }

func (h *alarms) Pop() any {
	last := len(*h) - 1
	a := (*h)[last]
	(*h)[last] = alarm{}
	*h = (*h)[:last]
	return a
}

// Less breaks ties by offset, so that messages which are due together keep the order of the log. Keys come before messages.
func (h alarms) Less(i, j int) bool {
	a, b := &h[i], &h[j]
	switch {
	case a.at != b.at:
		return a.at < b.at
	case a.i == nil || b.i == nil:
		return b.i != nil
	}
	return a.i.offset < b.i.offset
}

// set adds an alarm.
func (h *alarms) set(a alarm) { heap.Push(h, a) }

// due takes out the first alarm if its time has come.
func (h *alarms) due(now int64) (alarm, bool) {
	if len(*h) == 0 || (*h)[0].at > now {
		return alarm{}, false
	}
	return heap.Pop(h).(alarm), true
}

// ring wakes what waited for this time.
func (q *queue) ring(now int64) {
	for a, ok := q.clock.due(now); ok; a, ok = q.clock.due(now) {
		switch {
		case a.i == nil:
			if p := q.shelf.pens[a.key]; p != nil && p.until != 0 && p.until <= now {
				q.awake(a.key)
			}
		case a.i.place == delayed && a.i.due <= now:
			q.arrive(a.i, now)
		}
	}
}
