package fairshare

import (
	"sync"
	"sync/atomic"

	"github.com/trunkline/trunkline/protocol"
)

const (
	// UrgentClasses is how many classes, from 0 on, are never paced.
	UrgentClasses = 8
	// publishShare is the part of their unpaced rate that publishers always keep.
	publishShare = 0.25
	// catchUpRatio is the rate of paced publishers relative to the speed of one that is far behind, and caughtUpRatio
	// relative to one that has caught up. In between, the ratio falls by 1 for each second of lag.
	catchUpRatio, caughtUpRatio = 0.4, 1.25
	// One that is behind asks for pacing if its speed relative to the publishers is between these. A slower one would not
	// gain even if pacing made it several times as fast.
	minSpeed, maxSpeed = 1.0 / 16, 1.5
	// gainSpeed is the speed, relative to unpaced publishers, that it takes to catch up. It exceeds publishShare by
	// what is lost in the rest of each cycle.
	gainSpeed = 0.35
	// minPublishRate is the rate, in bytes per second, below which pacing a partition would free nothing worth a delay.
	minPublishRate = 64 << 10

	// drainTicks is how long a trial waits at most for the batches that were queued before it to be appended.
	drainTicks = 12
	// trialTicks is the length of a trial after that.
	trialTicks = window + 1
	// trialSpeedup is how much faster a trial must make a reader or replica.
	trialSpeedup = 1.2
	// losingTicks is how long one that is behind may be too slow to catch up before it loses its share.
	losingTicks = 3 * window
	// cycleTicks is the length of a cycle, and the longest time between two trials. Pacing pauses in its last restTicks.
	cycleTicks, restTicks = 64, window + 2
)

// progress is what is known of a reader or replica. Positions are offsets for a reader, and bytes for a replica.
type progress struct {
	replica bool
	joining bool  // it is a new or returning replica, and has not caught up yet
	latest  int64 // its position
	silent  int   // ticks since latest was reported
	history history

	// These are set only for a reader.
	busy      history       // of [Reader.Busy]
	memory    *readerMemory // nil if the partition has too many names
	repeatsTo int64         // its name has read up to here before

	served bool    // publishers are paced for it
	proven bool    // it has passed its trial
	losing int     // consecutive ticks in which it was too slow to catch up
	before float64 // its speed before the trial, per second
}

// partition is the state of one local replica.
type partition struct {
	limiter    *limiter
	paced      atomic.Bool  // the limiter has a rate
	forReplica atomic.Bool  // that rate is what a replica needs
	tracks     atomic.Bool  // readers is not empty
	read       atomic.Bool  // something was delivered since the last call of hasReaders
	old        atomic.Int64 // a reader below this offset is behind
	seen       int64        // the last tick at which the replica existed; belongs to the scheduler's goroutine

	mu             sync.Mutex // guards the following
	offsets, bytes history    // of the end of the log
	readers        map[*Reader]*progress
	names          map[Name]*readerMemory
	waits          history // of limiter.waits
	replicas       map[protocol.BrokerID]*progress

	unpaced  float64 // the publishers' bytes per second before they were paced; 0 while they are not
	limit    float64 // their bytes per second while they are
	draining int     // what is left of drainTicks
	elapsed  int     // ticks since pacing took effect or ended
	backoff  int64   // ticks between trials, if the last one has failed
	failed   int64   // the tick at which the last one did
}

func newPartition() *partition { return &partition{limiter: newLimiter(), elapsed: window} }

// moment is what all partitions share in one tick.
type moment struct {
	tick, previous int64   // on the clock that the brokers agree on; a tick may be skipped
	seconds        float64 // that the last window took
	overloaded     bool    // at some time in that window
	readsDominate  bool    // see dominantReads
}

// reaches reports whether a multiple of period ticks has been reached since the previous tick.
func (m *moment) reaches(period int64) bool { return m.tick/period != m.previous/period }

func (m *moment) rests() bool { return m.tick%cycleTicks >= cycleTicks-restTicks }

// sample adds the current state of the log, its readers and its replicas to their histories; mu is held.
func (p *partition) sample(l Log, m *moment) {
	p.offsets.add(int64(l.End()))
	p.bytes.add(l.Bytes())
	p.old.Store(p.offsets.ago(behindTicks))
	p.waits.add(p.limiter.waits.Load())
	p.sampleReaders()
	if p.unpaced == 0 && (p.bytes.growth() < minPublishRate*m.seconds || !l.Leads()) {
		p.replicas = nil
		return
	}
	current := map[protocol.BrokerID]*progress{}
	for _, f := range l.Followers() {
		r := p.replicas[f.Broker]
		if r == nil {
			r = &progress{replica: true, joining: true} // it may have been behind for any time
		}
		current[f.Broker] = r
		if f.Known {
			r.latest = f.Position
		}
		if f.Known || r.history.count > 0 {
			r.history.add(r.latest)
		}
		r.joining = f.Away || r.joining && (!f.Known || p.behind(r))
	}
	p.replicas = current
}

// end returns the history of the end of the log, in the unit of r.
func (p *partition) end(r *progress) *history {
	if r.replica {
		return &p.bytes
	}
	return &p.offsets
}

func (p *partition) behind(r *progress) bool { return r.latest < p.end(r).ago(behindTicks) }

func (p *partition) each(visit func(*progress)) {
	for _, r := range p.readers {
		visit(r)
	}
	for _, r := range p.replicas {
		visit(r)
	}
}

// adjust samples the partition, and begins, changes or ends its pacing.
func (p *partition) adjust(l Log, m *moment) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.sample(l, m)
	if p.draining > 0 && !p.drained(m) {
		p.draining--
	} else {
		p.draining = 0
		p.elapsed++
	}
	switch {
	case p.unpaced == 0 && len(p.readers)+len(p.replicas) == 0:
	case m.rests() || !l.Leads():
		p.release()
	case p.elapsed > trialTicks && p.unpaced > 0 && p.waits.growth() == 0: // the publishers want less than their limit
		p.release()
	case p.unpaced > 0:
		p.review(m)
	default:
		p.begin(m)
	}
}

// drained reports whether the limit has begun to slow the growth of the log.
func (p *partition) drained(m *moment) bool {
	return float64(p.bytes.ago(0)-p.bytes.ago(1))*window/m.seconds <= (p.limit+p.unpaced)/2
}

// begin paces the publishers if the broker has no spare capacity, and somebody needs a share of it.
func (p *partition) begin(m *moment) {
	rate := p.bytes.growth() / m.seconds
	if !m.overloaded || p.elapsed < window || !p.bytes.full() || rate < minPublishRate {
		return
	}
	if m.tick-p.failed > 2*cycleTicks {
		p.backoff = 0
	}
	trial := m.reaches(max(p.backoff, window)) && m.tick%cycleTicks+trialTicks < cycleTicks-restTicks
	p.each(func(r *progress) {
		if !r.history.full() || !p.behind(r) || p.end(r).growth() <= 0 || !r.eligible(m) {
			return
		}
		speed := r.history.growth() / p.end(r).growth()
		proven := r.memory != nil && r.memory.proven
		if speed < maxSpeed && ((trial || proven) && speed >= minSpeed || r.joining && speed > gainSpeed) {
			r.proven = proven
			r.served, r.losing, r.before, p.unpaced = true, 0, r.history.growth()/m.seconds, rate
		}
	})
	if p.unpaced > 0 {
		p.elapsed, p.draining = 0, drainTicks
		p.review(m)
	}
}

// review drops those that pacing does not help, and sets the limit that the slowest of the others needs.
func (p *partition) review(m *moment) {
	limit, served, proven := 0.0, false, false
	p.each(func(r *progress) {
		r.served = r.served && p.helps(r, m)
		if proven = proven || r.proven; !r.served {
			return
		}
		if own := p.limitFor(r, m); !served || own < limit {
			limit, served = own, true
			p.forReplica.Store(r.replica)
		}
	})
	if p.elapsed >= trialTicks && proven {
		p.backoff = 0
	}
	if !served {
		if !proven {
			p.backoff, p.failed = min(2*max(p.backoff, window), cycleTicks), m.tick
		}
		p.release()
		return
	}
	p.limit = max(limit, publishShare*p.unpaced)
	p.limiter.setRate(p.limit)
	p.paced.Store(true)
}

// helps reports whether publishers should still be paced for r.
func (p *partition) helps(r *progress, m *moment) bool {
	grown := r.history.growth()
	if p.elapsed >= window && p.elapsed <= trialTicks && grown/m.seconds >= trialSpeedup*r.before {
		r.proven = true
		r.remember(true)
	}
	if r.losing++; !p.behind(r) || p.byteRate(r, m) > gainSpeed*p.unpaced {
		r.losing = 0
	}
	switch {
	case grown <= 0:
		return false
	case p.elapsed < trialTicks:
		return true
	case r.losing > losingTicks:
		r.remember(false)
		return false
	case p.behind(r) && !r.waitsForBroker(m) && grown/m.seconds < r.before: // its application has slowed down
		return false
	}
	return r.proven || r.joining
}

// byteRate returns the rate of publishing, in bytes per second, that equals the speed of r.
func (p *partition) byteRate(r *progress, m *moment) float64 {
	if p.end(r).growth() <= 0 { // the size of a record is unknown
		return p.unpaced
	}
	return r.history.growth() / m.seconds * p.bytes.growth() / p.end(r).growth()
}

// limitFor returns the rate of publishing at which r catches up and then keeps up.
func (p *partition) limitFor(r *progress, m *moment) float64 {
	lagSeconds := float64(p.end(r).ago(0)-r.latest) / r.history.growth() * m.seconds
	return p.byteRate(r, m) * min(max(caughtUpRatio-lagSeconds, catchUpRatio), caughtUpRatio)
}

// release ends the pacing, if there is any.
func (p *partition) release() {
	if p.unpaced == 0 {
		return
	}
	p.each(func(r *progress) { r.served, r.proven = false, false })
	p.unpaced, p.elapsed, p.draining = 0, 0, 0
	p.paced.Store(false)
	p.limiter.setRate(0)
}
