package queueindex

import (
	"container/heap"
	"math"

	"github.com/trunkline/trunkline/protocol"
)

// timerHeap is a min-heap of the timers that are in no run. It is changed through heap.Fix, which allocates nothing.
type timerHeap []entry

func (h timerHeap) Len() int           { return len(h) }
func (h timerHeap) Less(i, j int) bool { return h[i].Key < h[j].Key }
func (h timerHeap) Swap(i, j int)      { h[i], h[j] = h[j], h[i] }
func (timerHeap) Push(any)             { panic("queueindex: use add") }
func (timerHeap) Pop() any             { panic("queueindex: use removeFirst") }

func (h *timerHeap) add(e entry) {
	*h = append(*h, e)
	heap.Fix(h, len(*h)-1)
}

func (h *timerHeap) removeFirst() entry {
	first, last := (*h)[0], len(*h)-1
	(*h)[0] = (*h)[last]
	if *h = (*h)[:last]; last > 0 {
		heap.Fix(h, 0)
	}
	return first
}

// NextTimer returns when the next message may become due or expire, in Unix ms, or math.MaxInt64.
func (x *Index) NextTimer() int64 {
	next := uint64(math.MaxInt64)
	if len(x.m.Timers) > 0 {
		next = x.m.Timers[0].Key
	}
	for _, r := range x.m.TimerRuns {
		if r.Fired < r.Entries {
			next = min(next, r.NextTime)
		}
	}
	return int64(next)
}

// Advance fires the timers up to now. Unless fired is nil, it is called in no particular order for the messages that
// have become Ready or Expired. After an error, the caller must Reset the index.
func (x *Index) Advance(now int64, fired func(protocol.Offset, Status)) error {
	if now < x.m.Clock-maxClockStep {
		return errClockStepped
	}
	x.m.Clock = max(x.m.Clock, now)
	for len(x.m.Timers) > 0 && int64(x.m.Timers[0].Key) <= now {
		x.fire(x.m.Timers.removeFirst(), fired)
	}
	for _, r := range x.m.TimerRuns {
		for r.Fired < r.Entries && int64(r.NextTime) <= now {
			if len(r.block) == 0 {
				block, err := x.readBlock(r, r.Fired/blockEntries)
				if err != nil {
					return err
				}
				r.block = block[r.Fired%blockEntries:]
			}
			if r.NextTime = r.block[0].Key; int64(r.NextTime) <= now {
				x.fire(r.block[0], fired)
				r.block, r.Fired = r.block[1:], r.Fired+1
			}
		}
	}
	return nil
}

func (x *Index) fire(e entry, fired func(protocol.Offset, Status)) {
	o, status := e.offset(), Ready
	x.changed = true
	switch {
	case x.final.Contains(o):
		return
	case e.expiry():
		status = Expired
		x.m.Expired.Add(o)
	default:
		x.m.Scheduled.Remove(o)
	}
	if fired != nil {
		fired(o, status)
	}
}
