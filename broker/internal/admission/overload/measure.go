package overload

import (
	"time"
)

const (
	// tick is how often the gate evaluates its measurements. A window without an answer is extended up to maxWindow.
	tick      = 50 * time.Millisecond
	maxWindow = 500 * time.Millisecond

	// The target latency behind the gate is that of the unloaded broker plus a queue of queueFactor times as much, within
	// these bounds. A shorter queue would make the shared fsyncs too small for the full throughput.
	minQueue, maxQueue = 35 * time.Millisecond, 150 * time.Millisecond
	queueFactor        = 6
	// A batch is overdue after overdueFactor times the target.
	overdueFactor = 3
	// A single class is overloaded only at singleClassDelay above the target, because nobody gains by a shorter queue.
	singleClassDelay = time.Second

	// minLimit is the smallest concurrency limit, in bytes. Latency counts as unloaded while less is in flight.
	minLimit = 64 << 10
	// initialCapacity is the throughput that the gate assumes before it has measured one, in bytes per second.
	initialCapacity = 16 << 20
	// classMemory is how long a class counts as present after its last record, so that rare urgent ones find short queues.
	classMemory = 30 * time.Second
	// saturationMemory is how long the broker counts as saturated after a window with a queue.
	saturationMemory = time.Second
)

// window holds what has happened since the last evaluation.
type window struct {
	begun   time.Time
	arrived [classes]int           // cost
	waited  [classes]time.Duration // for how long the class had waiters

	served, answers     int // cost and number of the committed batches
	latency, minLatency time.Duration
	lightLatency        time.Duration // the lowest of those that had the broker almost to themselves; 0 if none did
}

// measurements is what the gate knows about the load and the broker's speed.
type measurements struct {
	window       window
	upstream     upstream
	waitingSince [classes]time.Time // valid while the class has waiters
	seen         [classes]time.Time

	limiting bool // more than one class is present
	limit    int  // bytes
	backlog  int  // the most urgent class that had waiters for most of the last window

	saturated time.Time // the end of the last window with a queue

	base       time.Duration // the latency of the unloaded broker
	delay      time.Duration // the lowest latency in the last window
	throughput float64       // smoothed, in bytes per second
	capacity   float64       // the throughput at saturation
}

func newMeasurements() measurements { return measurements{backlog: classes, capacity: initialCapacity} }

func (m *measurements) target() time.Duration {
	return m.base + min(max(queueFactor*m.base, minQueue), maxQueue)
}

// arrive records the part of a batch that has a class.
func (m *measurements) arrive(class, cost int, now time.Time) {
	m.window.arrived[class] += cost
	fresh := now.Sub(m.seen[class]) > classMemory
	if m.seen[class] = now; fresh {
		m.present(now)
	}
}

// present returns the classes that are present, and decides whether the limit applies.
func (m *measurements) present(now time.Time) (is [classes]bool) {
	n := 0
	for c, at := range m.seen {
		if is[c] = now.Sub(at) <= classMemory; is[c] {
			n++
		}
	}
	m.limiting = n > 1
	return is
}

func (m *measurements) countWaiting(class int, now time.Time) {
	m.window.waited[class] += now.Sub(m.waitingSince[class])
	m.waitingSince[class] = now
}

// complete records a committed batch.
func (m *measurements) complete(cost int, latency time.Duration, light bool) {
	w := &m.window
	if w.answers == 0 || latency < w.minLatency {
		w.minLatency = latency
	}
	w.served, w.answers, w.latency = w.served+cost, w.answers+1, w.latency+latency
	if light && (w.lightLatency == 0 || latency < w.lightLatency) {
		w.lightLatency = latency
	}
}

// evaluate closes the window, and returns what the shedder needs to know of it. inFlight is in bytes, and late is
// the most urgent class with a standing queue upstream.
func (m *measurements) evaluate(now time.Time, inFlight, late int) load {
	w := &m.window
	length := now.Sub(w.begun)
	l := load{present: m.present(now), backlog: classes}
	m.backlog = classes
	leastUrgent, standing := classes, classes
	for c := classes - 1; c >= 0; c-- {
		if l.arrived[c] = float64(w.arrived[c]) / length.Seconds(); w.arrived[c] > 0 && leastUrgent == classes {
			leastUrgent = c
		}
		if w.waited[c] > length/2 {
			m.backlog = c
		}
		if w.waited[c] > length-length/16 { // a class that fits empties its queue now and then
			standing = c
		}
	}
	if late < classes {
		m.saturated = now
	}
	if m.limiting {
		m.backlog, l.backlog = min(m.backlog, late), late
	}
	if m.delay = w.minLatency; w.answers == 0 && inFlight == 0 {
		m.throughput = 0
	} else if w.answers > 0 {
		m.throughput += (float64(w.served)/length.Seconds() - m.throughput) / 2
		mean := w.latency / time.Duration(w.answers)
		switch {
		case standing < classes && mean > m.target()/2: // otherwise the limit is still growing
			l.backlog = min(l.backlog, standing)
		case inFlight > minLimit && w.minLatency > m.tolerated():
			l.backlog = min(l.backlog, leastUrgent, classes-1)
		}
		// A queue elsewhere says little about the capacity while the batches behind the gate are fast.
		m.adapt(l.backlog < classes && mean > m.target()/2 || inFlight > minLimit && mean > m.target())
		if l.backlog < classes || inFlight > minLimit && w.minLatency > m.target()/2 {
			m.saturated = now
		}
	}
	l.throughput, l.capacity = m.throughput, m.capacity
	m.window = window{begun: now}
	return l
}

// tolerated returns the standing delay above which the broker is overloaded even if nothing waits at the gate. As in
// CoDel, a delay stands if not even the fastest batch of a window stays below it.
func (m *measurements) tolerated() time.Duration {
	if m.limiting {
		return 2 * m.target()
	}
	return m.target() + singleClassDelay
}

// adapt updates the estimates from a window that has answers.
func (m *measurements) adapt(saturated bool) {
	if m.throughput > m.capacity {
		m.capacity += (m.throughput - m.capacity) / 2
	} else if saturated {
		m.capacity += (m.throughput - m.capacity) / 4
	}
	switch w := &m.window; {
	case m.base == 0:
		m.base = w.minLatency
	case w.lightLatency > 0: // small steps upwards keep an election or a slow fsync out of the estimate
		m.base += min((w.lightLatency-m.base)/2, m.base/8+time.Millisecond/4)
	}
}

// updateLimit applies Little's law to the estimates.
func (g *Gate) updateLimit() {
	m := &g.measured
	if m.limit = max(minLimit, int(m.capacity*m.target().Seconds())); g.cfg.MaxBytes > 0 {
		m.limit = min(m.limit, g.cfg.MaxBytes)
	}
}

// start runs the timer if the gate was idle.
func (g *Gate) start(now time.Time) {
	if g.timer == nil && !g.closed {
		g.measured.window = window{begun: now}
		g.measured.present(now)
		g.updateLimit()
		g.timer = time.AfterFunc(tick, g.tick)
	}
}

// tick evaluates the measurements, and stops the timer once the gate is idle.
func (g *Gate) tick() {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.closed {
		return
	}
	m, now := &g.measured, time.Now()
	g.markOverdue(now.Add(-overdueFactor * m.target()))
	idle := g.total == 0 && g.waiters == 0 && m.window.answers == 0
	if m.window.answers > 0 || idle && !g.shedder.active() || now.Sub(m.window.begun) >= maxWindow {
		for c := range g.waiting {
			if g.waiting[c].Len() > 0 {
				m.countWaiting(c, now)
			}
		}
		late := m.upstream.evaluate(now, m.target(), g.shedder.active())
		if g.cfg.Busy == nil || !g.cfg.Busy() {
			late = classes
		}
		g.shedder.update(m.evaluate(now, g.total, late))
		g.updateLimit()
		g.publish(now)
	}
	if g.total == 0 { // a class that is late for reasons of its own must not keep the broker idle
		if t := mostUrgent(&g.waiting); t != nil {
			g.dequeue(t, now)
			g.grant(t, now)
		}
	}
	g.dispatch(now)
	if idle && !g.shedder.active() {
		g.timer = nil
		return
	}
	g.timer.Reset(tick)
}
