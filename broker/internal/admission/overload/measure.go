package overload

import (
	"math"
	"time"

	"github.com/trunkline/trunkline/protocol/wire"
)

const (
	// tick is how often the gate evaluates its measurements, and period how often it compares and forgets clients.
	tick, period = 50 * time.Millisecond, time.Second

	// The target latency behind the gate is that of the unloaded broker plus a queue of queueFactor times as much, within
	// these bounds. A shorter queue would make the shared fsyncs too small for the full throughput.
	minQueue, maxQueue = 35 * time.Millisecond, 150 * time.Millisecond
	queueFactor        = 6
	// uniformQueue is added to the target while the load is uniform, because nobody would gain by a short queue.
	uniformQueue = time.Second
	// The load is mixed for mixedMemory after the gate has seen two classes or two accounts. Rare urgent records then
	// still find a short queue.
	mixedMemory = 30 * time.Second
	// It is also mixed while a connection sends quietFactor times less than a busy one. That is soon forgotten, because a
	// busy client looks quiet when it starts, and when it leaves its relay.
	quietFactor, quietMemory = 16, 3 * period / 2
	// A partition is fast if none of its batches has queued for more than slowQueue within slowMemory.
	slowQueue, slowMemory = minQueue / 2, 500 * time.Millisecond
	// A batch is overdue after overdueFactor times the target.
	overdueFactor = 3

	// minLimit is the smallest concurrency limit, in bytes. Latency counts as unloaded while less is in flight.
	minLimit = 64 << 10
	// initialCapacity is the throughput that the gate assumes before it has measured one, in bytes per second.
	initialCapacity = 16 << 20
)

// window describes the batches that were committed since the last evaluation.
type window struct {
	begun        time.Time
	served       int     // their cost
	byteSeconds  float64 // the sum of cost times latency
	minLatency   time.Duration
	lightLatency time.Duration // the lowest of those that had the broker almost to themselves; 0 if none did
}

// measurements is what the gate knows about the load and the broker's speed.
type measurements struct {
	window window
	swept  time.Time // when the period began
	limit  int       // bytes

	lastClass   int // of the latest batch, as are the next two
	lastAccount string
	lastArrival time.Time

	mixedAt, fastAt time.Time // when the load was last seen to be mixed, and a partition to be fast
	quietAt         time.Time // the end of the last period with a quiet and a busy connection
	saturated       time.Time // the end of the last window with a queue

	base       time.Duration // the latency of the unloaded broker
	delay      time.Duration // the lowest latency in the last window
	throughput float64       // smoothed, in bytes per second
	capacity   float64       // the throughput at saturation
}

func (m *measurements) target() time.Duration {
	return m.base + min(max(queueFactor*m.base, minQueue), maxQueue)
}

// arrive records a batch, and starts the timer if the gate was idle.
func (g *Gate) arrive(t *Ticket) {
	m, now := &g.measured, t.arrived
	t.queue.arrived += t.cost()
	if t.Flow.urgent != t.class || (t.class != m.lastClass || t.Account != m.lastAccount) && now.Sub(m.lastArrival) <= mixedMemory {
		m.mixedAt = now
	}
	m.lastClass, m.lastAccount, m.lastArrival = t.class, t.Account, now
	g.updateLimit(now)
	if g.timer == nil && !g.closed {
		m.window, m.swept, g.timer = window{begun: now}, now, time.AfterFunc(tick, g.tick)
	}
}

// ObserveForwarded notes a batch that another broker has admitted. If it is more urgent than the gate's own publishers,
// the gate keeps the queue short for it. Any other is ignored, because the gate could not slow it.
func (g *Gate) ObserveForwarded(mix Mix) {
	_, class := mix.summary()
	g.mu.Lock()
	defer g.mu.Unlock()
	if class < g.measured.lastClass {
		g.measured.mixedAt = time.Now()
	}
}

// complete records a committed batch.
func (g *Gate) complete(t *Ticket, now time.Time) {
	m, w, latency := &g.measured, &g.measured.window, now.Sub(t.admitted)
	if w.served == 0 || latency < w.minLatency {
		w.minLatency = latency
	}
	w.served, w.byteSeconds = w.served+t.cost(), w.byteSeconds+float64(t.cost())*latency.Seconds()
	if t.light && (g.total < minLimit || m.limit == minLimit) && (w.lightLatency == 0 || latency < w.lightLatency) {
		w.lightLatency = latency
	}
	p := t.partition
	if latency > m.base+slowQueue {
		p.slowAt = now
	}
	if p.fast = now.Sub(p.slowAt) > slowMemory; p.fast {
		m.fastAt = now
	}
}

// evaluate updates the estimates from a window that has answers. loaded tells whether much is in flight.
func (m *measurements) evaluate(now time.Time, loaded bool) {
	w := &m.window
	m.delay = w.minLatency
	m.throughput += (float64(w.served)/now.Sub(w.begun).Seconds() - m.throughput) / 2
	if m.throughput > m.capacity {
		m.capacity += (m.throughput - m.capacity) / 2
	} else if loaded && w.byteSeconds/float64(w.served) > m.target().Seconds() {
		m.capacity += (m.throughput - m.capacity) / 4
	}
	if loaded && w.minLatency > m.target()/2 {
		m.saturated = now
	}
	if m.base == 0 {
		m.base = w.minLatency
	} else if w.lightLatency > 0 { // small steps upwards keep an election or a slow fsync out of the estimate
		m.base += min((w.lightLatency-m.base)/2, m.base/8+time.Millisecond/4)
	}
}

// updateLimit applies Little's law to the estimates, and returns the latency that the limit aims at.
func (g *Gate) updateLimit(now time.Time) time.Duration {
	m := &g.measured
	target, most := m.target(), math.MaxInt
	if now.Sub(m.mixedAt) > mixedMemory && now.Sub(m.quietAt) > quietMemory {
		target += uniformQueue
	} else if g.cfg.MaxBytes > 0 {
		most = g.cfg.MaxBytes
	}
	m.limit = min(max(minLimit, int(m.capacity*target.Seconds())), most)
	return target
}

// sweep ends a period, and reports whether the gate was idle in it.
func (g *Gate) sweep(now time.Time) (idle bool) {
	least, most := math.MaxInt, 0
	for c := range g.classes {
		g.classes[c].sweep(func(arrived int) { least, most = min(least, arrived), max(most, arrived) })
	}
	if g.measured.swept = now; max(least, minLimit) < most/quietFactor {
		g.measured.quietAt = now
	}
	for tp, p := range g.partitions {
		if !p.used && p.inFlight == 0 {
			delete(g.partitions, tp)
		}
		p.used = false
	}
	return most == 0 && len(g.partitions)+len(g.backlogs) == 0
}

// tick evaluates the measurements, and stops the timer once the gate is idle.
func (g *Gate) tick() {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.closed {
		return
	}
	m, now := &g.measured, time.Now()
	answered := m.window.served > 0
	if answered {
		m.evaluate(now, g.total > minLimit)
	}
	if answered || g.total == 0 {
		m.window = window{begun: now}
	}
	overdue := now.Add(-overdueFactor * g.updateLimit(now))
	for t := front(&g.inFlight); t != nil && t.admitted.Before(overdue); t = front(&g.inFlight) {
		g.uncount(t)
		t.partition.fast, t.partition.slowAt = false, now
	}
	for c := range g.classes {
		g.lastPeak[c], g.peak[c] = g.peak[c], g.classes[c].inFlight
	}
	g.dispatch(now)
	cause := g.cause()
	g.reads.scarce = cause == wire.CauseProcessor
	g.sampleBacklogs(now, answered)
	g.updateNotices(now, cause)
	if now.Sub(m.swept) >= period && g.sweep(now) {
		g.timer = nil
		return
	}
	g.timer.Reset(tick)
}
