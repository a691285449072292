package clients

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/trunkline/trunkline/bench/chaos/fault"
	"github.com/trunkline/trunkline/bench/chaos/worker"
	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/xslices"
)

// idleLimits are the bounds of the check that no worker is idle while a message is ready.
type idleLimits struct {
	// grace is the part of each wait for a message that does not count as idle. Workers with a backlog also wait for a round trip each time.
	grace time.Duration
	// recovery is how long after a disturbance a message that looks ready may still be leased to a worker that is dead or never got it.
	recovery time.Duration
	// bound is how long a ready message may wait beside idle workers at other times.
	bound time.Duration
}

// deadWorkerTimeout is how long brokers may still hand messages to a worker that was killed.
const deadWorkerTimeout = 2 * time.Second

// newIdleLimits derives the limits from the policy. The bound includes the longest retry delay, which workers cannot see. A slow machine does not
// stretch leases and delays, so the run's slack applies only to the time for a delivery.
func newIdleLimits(s *fault.Stage) idleLimits {
	return idleLimits{grace: s.Slow(100 * time.Millisecond), recovery: deadWorkerTimeout + workLease, bound: workMaxDelay + s.Slow(time.Second)}
}

// interval is the time from <= t < to, in Unix milliseconds.
type interval struct{ from, to int64 }

// String uses the time of day, so that a violation can be found in the brokers' logs.
func (i interval) String() string {
	const layout = "15:04:05.000"
	return fmt.Sprintf("from %s to %s", time.UnixMilli(i.from).Format(layout), time.UnixMilli(i.to).Format(layout))
}

// ongoing is the end of an interval that has not ended.
const ongoing = math.MaxInt64

// union returns the same times as sorted intervals that do not touch.
func union(all []interval) (merged []interval) {
	for _, i := range slices.SortedFunc(slices.Values(all), func(x, y interval) int { return cmp.Compare(x.from, y.from) }) {
		if last := len(merged) - 1; last >= 0 && i.from <= merged[last].to {
			merged[last].to = max(merged[last].to, i.to)
		} else {
			merged = append(merged, i)
		}
	}
	return merged
}

// idleTimes returns when at least one worker had been waiting for longer than grace.
func idleTimes(waits []interval, grace int64) []interval {
	var idle []interval
	for _, w := range waits {
		if w.to-w.from > grace {
			idle = append(idle, interval{w.from + grace, w.to})
		}
	}
	return union(idle)
}

// excusedTimes returns when a disturbance, or the recovery from it, may have delayed messages.
func excusedTimes(disturbances []interval, recovery int64) []interval {
	excused := xslices.Map(disturbances, func(d interval) interval { return interval{d.from, min(d.to, ongoing-recovery) + recovery} })
	return union(excused)
}

// longestIdle returns for how many milliseconds workers were idle while a message was ready. The count starts again after each excused time, and
// the largest is returned. Both lists are results of union.
func longestIdle(ready interval, idle, excused []interval) (longest int64) {
	within := func(from, to int64) (sum int64) {
		for _, i := range idle {
			sum += max(0, min(to, i.to)-max(from, i.from))
		}
		return sum
	}
	from := ready.from
	for _, d := range excused {
		if d.to >= from && d.from < ready.to {
			longest, from = max(longest, within(from, d.from)), min(d.to, ready.to)
		}
	}
	return max(longest, within(from, ready.to))
}

// timeline records when workers waited for messages, and the disturbances: faults, leader changes, and whatever else may delay a delivery by
// design. The zero value is ready. Safe for concurrent use.
type timeline struct {
	mu           sync.Mutex
	waits        []interval     // guarded by mu, like all below
	waiting      map[[2]int]int // by client and worker: the index of its ongoing wait
	gone         map[int]int64  // by client: when it ended
	disturbances []interval
	leaders      string // as last seen
	leadersAt    int64  // they led at that time or later
}

// take records a worker's report, which arrived at now.
func (t *timeline) take(r worker.Report, now int64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.waiting == nil {
		t.waiting, t.gone = map[[2]int]int{}, map[int]int64{}
	}
	switch who := [2]int{r.Client, r.Worker}; r.What {
	case worker.Waiting:
		t.waiting[who] = len(t.waits)
		t.waits = append(t.waits, interval{r.At, ongoing})
	case worker.Handed:
		if i, ok := t.waiting[who]; ok {
			t.waits[i].to = r.At
			delete(t.waiting, who)
		}
	case worker.Gone:
		t.gone[r.Client] = now
		for who, i := range t.waiting {
			if who[0] == r.Client {
				t.waits[i].to = now
				delete(t.waiting, who)
			}
		}
	}
}

// disturb records a disturbance that lasts until over is called.
func (t *timeline) disturb() (over func()) {
	t.mu.Lock()
	defer t.mu.Unlock()
	i := len(t.disturbances)
	t.disturbances = append(t.disturbances, interval{time.Now().UnixMilli(), ongoing})
	return func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		t.disturbances[i].to = time.Now().UnixMilli()
	}
}

// sawLeaders records the leaders that a request returned. A change is a disturbance, because a new leader restarts all leases. Leaders also
// change some time after a fault, when the cluster balances them.
func (t *timeline) sawLeaders(leaders string, request interval) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if leaders != t.leaders {
		t.disturbances = append(t.disturbances, interval{t.leadersAt, request.to})
	}
	t.leaders, t.leadersAt = leaders, request.from
}

// calmFor returns how long ago the last disturbance ended.
func (t *timeline) calmFor() time.Duration {
	t.mu.Lock()
	defer t.mu.Unlock()
	now, last := time.Now().UnixMilli(), int64(0)
	for _, d := range t.disturbances {
		last = max(last, min(d.to, now))
	}
	return time.Duration(now-last) * time.Millisecond
}

// checkIdle judges that no message waited for longer than the bound while it was ready and workers were idle. A message that is never handed out
// is found by the other checks.
func (b *workChecker) checkIdle(log []*client.Message, limits idleLimits) {
	b.mu.Lock()
	defer b.mu.Unlock()
	t := &b.timeline
	t.mu.Lock()
	defer t.mu.Unlock()
	idle, excused := idleTimes(t.waits, limits.grace.Milliseconds()), excusedTimes(t.disturbances, limits.recovery.Milliseconds())
	attempts := map[string][]*stint{}
	for _, m := range log {
		attempts[blockedBy(m)] = append(attempts[blockedBy(m)], b.attemptsAt(m)...)
		if c := b.changes[spot{int32(m.Partition), int64(m.Offset)}]; c.reschedules() { // it blocks like an attempt that lasts until then
			attempts[blockedBy(m)] = append(attempts[blockedBy(m)], &stint{order: c.order, settled: max(c.deliverAt, c.answered)})
		}
	}
	for _, m := range log {
		for _, s := range b.attemptsAt(m) {
			ready := readyBefore(m, s, attempts[blockedBy(m)], t.gone)
			waited := longestIdle(ready, idle, excused)
			b.Most("idle_max_ms", waited)
			if at := (spot{int32(m.Partition), int64(m.Offset)}); waited > limits.bound.Milliseconds() {
				b.Violation("%v was ready for attempt %d %v, and workers were idle for %d ms without a fault, the bound is %v: key %q, %v",
					at, s.attempt, ready, waited, limits.bound, m.Key, b.messages[at])
			}
		}
	}
}

// attemptsAt returns the attempts at a message. b.mu is held.
func (b *workChecker) attemptsAt(m *client.Message) []*stint {
	if c := b.messages[spot{int32(m.Partition), int64(m.Offset)}]; c != nil {
		return c.stints
	}
	return nil
}

// blockedBy names the messages whose attempts can hold up a message, by order or by parking: those of its key, or else only itself.
func blockedBy(m *client.Message) string {
	if len(m.Key) == 0 {
		return fmt.Sprint(m.Partition, " offset ", m.Offset)
	}
	return fmt.Sprint(m.Partition, " key ", string(m.Key))
}

// readyBefore returns when a message was ready for an attempt: it was in the log and due, and the earlier attempts that can block it were over.
// An attempt without a result lasted until its client was gone.
func readyBefore(m *client.Message, s *stint, blocking []*stint, gone map[int]int64) interval {
	from := max(m.AppendTime.UnixMilli(), m.DeliverAt.UnixMilli())
	for _, before := range blocking {
		if before.order < s.order {
			from = max(from, cmp.Or(before.settled, gone[before.client], s.at))
		}
	}
	return interval{min(from, s.at), s.at}
}
