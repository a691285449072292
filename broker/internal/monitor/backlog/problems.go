package backlog

import (
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/trunkline/trunkline/internal/engine/queue"
	"github.com/trunkline/trunkline/protocol"
)

const (
	// problemRetention is how long a problem is still reported after it last occurred.
	problemRetention = 10 * time.Minute
	// noWorkersAfter is how long messages are ready without a worker before that is reported. A deployment takes less.
	noWorkersAfter = 5 * time.Minute
	// capacityWarning is the share of a limit from which a partition that refuses publishes at that limit is reported.
	capacityWarning = 0.9
)

// Problems remembers what has recently gone wrong with subscriptions, apart from being held up. The zero value is ready for use, from any
// goroutine. It has at most one entry for each kind, partition and subscription, and a Watcher removes the old ones.
type Problems struct {
	mu  sync.Mutex // the last to be taken
	all map[problemKey]problem
}

type problemKey struct {
	kind protocol.Problem
	cursorKey
}

type problem struct {
	first, last time.Time
	records     uint64
	why         string // of the last occurrence
}

// ProblemList is the cases of one kind, the oldest first: at most maxListed of Total.
type ProblemList struct {
	Kind  protocol.Problem
	Cases []Stall
	Total int
}

// Add records an occurrence that affects a number of records. subscription is "" if it affects all subscriptions of the partition.
func (p *Problems) Add(kind protocol.Problem, tp protocol.TopicPartition, subscription string, records uint64, why string) {
	now := time.Now()
	p.add(problemKey{kind, cursorKey{tp, subscription}}, problem{now, now, records, why})
}

func (p *Problems) add(k problemKey, next problem) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if old, ok := p.all[k]; ok {
		next.first, next.records = old.first, old.records+next.records
	}
	if p.all == nil {
		p.all = map[problemKey]problem{}
	}
	p.all[k] = next
}

// expire removes the problems that last occurred problemRetention ago, and those that are known to be over.
func (p *Problems) expire(now time.Time, over func(problemKey) bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	maps.DeleteFunc(p.all, func(k problemKey, v problem) bool { return now.Sub(v.last) >= problemRetention || over(k) })
}

// List returns the problems by kind. Each kind has its own bound, so that a harmless one cannot hide a loss.
func (p *Problems) List(now time.Time) []ProblemList {
	byKind := map[protocol.Problem][]Stall{}
	p.mu.Lock()
	for k, v := range p.all {
		byKind[k.kind] = append(byKind[k.kind], Stall{TP: k.tp, Subscription: k.subscription, Records: v.records, For: now.Sub(v.first), Why: v.why})
	}
	p.mu.Unlock()
	var lists []ProblemList
	for _, kind := range slices.Sorted(maps.Keys(byKind)) {
		lists = append(lists, ProblemList{kind, longestFirst(byKind[kind]), len(byKind[kind])})
	}
	return lists
}

// watchRetention reports records that retention removed before they were acknowledged. A shared subscription moves its cursor past a gap at
// once, so its count of removed messages is compared with that of the last look, and returned for the next.
func (w *Watcher) watchRetention(k cursorKey, removed uint64, cursor, start protocol.Offset, now time.Time) uint64 {
	q, _ := w.cfg.Queue(k.tp, k.subscription)
	if cursor < start || q.Removed > removed {
		why := fmt.Sprintf("retention removed unacknowledged records below offset %d", start)
		if cursor >= start { // a shared subscription ends its messages before the start of the log moves
			why = "retention removed messages that no worker had finished"
		}
		w.cfg.Problems.add(problemKey{protocol.ProblemRecordsLost, k}, problem{first: now, last: now, why: why})
	}
	return q.Removed
}

// watchCapacity reports a compacted partition that is close to one of its limits, and returns whether it is.
func (w *Watcher) watchCapacity(p *Partition, now time.Time) bool {
	k := &p.Keys
	for _, c := range []struct {
		used, limit uint64
		unit        string
	}{{k.Bytes, k.MaxBytes, "bytes"}, {k.Keys, k.MaxKeys, "keys"}, {k.Leases, k.MaxLeases, "leases"}} {
		if c.limit > 0 && float64(c.used) >= capacityWarning*float64(c.limit) {
			why := fmt.Sprintf("it holds %d of at most %d %s", c.used, c.limit, c.unit)
			w.cfg.Problems.add(problemKey{protocol.ProblemPartitionFull, cursorKey{tp: p.TP}}, problem{first: now, last: now, why: why})
			return true
		}
	}
	return false
}

// QueueUsage is how much of its size limit a partition with queue retention uses.
type QueueUsage struct {
	Bytes, Limit   uint64
	Slowest        string // the subscription that keeps the oldest record; "" if the topic has none
	Unclaimed      uint64 // records that are kept because every subscription has only passed them
	FirstUnclaimed protocol.Offset
}

// watchQueueUsage reports a partition with queue retention that is close to its size limit, and returns whether it is.
func (w *Watcher) watchQueueUsage(p *Partition, now time.Time) bool {
	u := p.Queue
	if u.Limit == 0 || float64(u.Bytes) < capacityWarning*float64(u.Limit) {
		return false
	}
	why := fmt.Sprintf("it holds %d bytes and will refuse publishes at %d", u.Bytes, u.Limit)
	if u.Bytes >= u.Limit {
		why = fmt.Sprintf("it refuses publishes, because it holds %d bytes and the limit is %d", u.Bytes, u.Limit)
	}
	if u.Slowest == "" {
		why += "; the topic has no subscription"
	} else {
		why += "; the slowest subscription is " + u.Slowest
	}
	w.cfg.Problems.add(problemKey{protocol.ProblemQueueFull, cursorKey{tp: p.TP}}, problem{first: now, last: now, why: why})
	return true
}

// watchUnclaimed reports the records that queue retention keeps although no subscription will deliver them, and returns
// whether there are any.
func (w *Watcher) watchUnclaimed(p *Partition, now time.Time) bool {
	if p.Queue.Unclaimed == 0 {
		return false
	}
	why := fmt.Sprintf("%d in all, the first at offset %d", p.Queue.Unclaimed, p.Queue.FirstUnclaimed)
	w.cfg.Problems.add(problemKey{protocol.ProblemUnclaimed, cursorKey{tp: p.TP}}, problem{first: now, last: now, why: why})
	return true
}

// watchMissingWorkers counts how long a shared subscription has had ready messages and no workers. Messages that were handed out show a worker
// that came and went between two looks. The subscription that resends dead letters has workers only while an operator resends.
func (w *Watcher) watchMissingWorkers(k cursorKey, n, old *cursorLag, q queue.Status, now time.Time) {
	if q.Ready+q.Suspects == 0 || k.subscription == protocol.ResendSubscription || w.consumer(k) != "" {
		return
	}
	n.noWorkersSince = now
	if old != nil && !old.noWorkersSince.IsZero() && old.delivered == q.Delivered {
		n.noWorkersSince = old.noWorkersSince
	}
	if n.lacksWorkers(now) {
		why := fmt.Sprintf("%d messages are not done", n.records)
		w.cfg.Problems.add(problemKey{protocol.ProblemNoWorkers, k}, problem{first: n.noWorkersSince, last: now, why: why})
	}
}

func (n *cursorLag) lacksWorkers(now time.Time) bool {
	return n != nil && !n.noWorkersSince.IsZero() && now.Sub(n.noWorkersSince) >= noWorkersAfter
}
