package engine

import (
	"sync/atomic"
	"time"

	"github.com/trunkline/trunkline/bench/driver"
	"github.com/trunkline/trunkline/bench/pause"
)

// pauses feeds one meter for publishing, and one for each subscription, which waits for a message from the moment
// that it is acknowledged. It is safe for concurrent use.
type pauses struct {
	publish *pause.Meter
	deliver []*pause.Meter
	next    [][]atomic.Int64 // by subscription and partition: the offset after the newest delivery
}

func newPauses(subscriptions, partitions int) *pauses {
	p := &pauses{publish: pause.New()}
	for range subscriptions {
		p.deliver = append(p.deliver, pause.New())
		p.next = append(p.next, make([]atomic.Int64, partitions))
	}
	return p
}

// answered notes the answer to a message. A refused one is no longer waited for, but ends no pause.
func (p *pauses) answered(partition int32, now time.Time, acked bool) {
	if !acked {
		p.publish.Abandoned(partition)
		return
	}
	p.publish.Answered(partition, now)
	for _, m := range p.deliver {
		m.Sent(partition, now)
	}
}

// delivered notes a delivery, unless it is a redelivery, for which nobody waits.
func (p *pauses) delivered(subscription int, partition int32, d *driver.Delivery, now time.Time) {
	first := !d.Redelivered
	if d.Offset != driver.NoOffset {
		first = advance(&p.next[subscription][partition], d.Offset)
	}
	if first {
		p.deliver[subscription].Answered(partition, now)
	}
}

// advance moves next past offset, and reports whether it had to.
func advance(next *atomic.Int64, offset int64) bool {
	for n := next.Load(); offset >= n; n = next.Load() {
		if next.CompareAndSwap(n, offset+1) {
			return true
		}
	}
	return false
}

// delivering returns the longest delivery gap of some partitions, on any subscription, that overlaps [from, to].
func (p *pauses) delivering(partitions []int32, from, to, now time.Time) (longest time.Duration) {
	for _, m := range p.deliver {
		longest = max(longest, m.At(now).Longest(partitions, from, to))
	}
	return longest
}
