package fairshare

import (
	"sync/atomic"

	"github.com/trunkline/trunkline/protocol"
)

const (
	// UrgentClasses is how many classes, from 0 on, are never paced.
	UrgentClasses = 8
	// publishShare is the part of their unpaced rate that publishers always keep.
	publishShare = 0.25
	// catchUpRatio is the rate of paced publishers relative to the speed of the replica.
	catchUpRatio = 0.5
	// A replica that is behind asks for pacing if its speed relative to the publishers is between these. A slower one would
	// not gain even if pacing made it several times as fast.
	minSpeed, maxSpeed = 1.0 / 16, 1.5
	// minPublishRate is the rate, in bytes per second, below which pacing a partition would free nothing worth a delay.
	minPublishRate = 64 << 10

	// Pacing ends after maxPacedTicks, so that the broker's spare capacity and the unpaced rate are measured again.
	maxPacedTicks = 60
	// A replica that stays slower than the publishers' share for losingTicks is ignored for retryTicks.
	losingTicks, retryTicks = 3 * window, 120
)

// replica is the progress of a follower, in bytes.
type replica struct {
	history
	losing  int // consecutive ticks in which it was too slow to catch up
	ignored int // the ticks that are left of retryTicks
}

// partition is the state of one local replica.
type partition struct {
	limiter limiter[uint64] // by connection
	old     atomic.Int64    // a reader below this offset is behind
	read    atomic.Bool     // something was delivered since the last tick

	// The following belong to the scheduler's goroutine.
	seen           int64   // the last pass that has visited it
	offsets, bytes history // of the end of the log
	replicas       map[protocol.BrokerID]*replica
	unpaced        float64 // the publishers' bytes per second before they were paced; 0 while they are not
	elapsed        int     // ticks since pacing began or ended
}

// moment is what all partitions share in one tick.
type moment struct {
	seconds    float64 // that the last window took
	overloaded bool    // at some time in that window
}

// sample adds the current state of the log and its replicas to their histories.
func (p *partition) sample(l Log, m *moment) {
	p.offsets.add(int64(l.End()))
	p.bytes.add(l.Bytes())
	p.old.Store(p.offsets.ago(behindTicks))
	if p.unpaced == 0 && p.bytes.growth() < minPublishRate*m.seconds || !l.Leads() {
		p.replicas = nil
		return
	}
	current := map[protocol.BrokerID]*replica{}
	for _, f := range l.Followers() {
		r := p.replicas[f.Broker]
		if r == nil {
			r = &replica{}
		}
		if current[f.Broker] = r; f.Known {
			r.add(f.Position)
		} else if r.count > 0 {
			r.add(r.ago(0))
		}
	}
	p.replicas = current
}

// adjust samples the partition, and begins, changes or ends its pacing.
func (p *partition) adjust(l Log, m *moment) {
	p.sample(l, m)
	p.elapsed++
	rate := p.bytes.growth() / m.seconds
	switch speed := p.slowestReplica(max(rate, p.unpaced), m); {
	case p.unpaced > 0 && (speed == 0 || p.elapsed > maxPacedTicks):
		p.unpaced, p.elapsed = 0, 0
		p.limiter.setRate(0)
	case p.unpaced == 0 && m.overloaded && p.elapsed > window && speed > 0 && speed < maxSpeed*rate:
		p.unpaced, p.elapsed = rate, 0
		fallthrough
	case p.unpaced > 0:
		p.limiter.setRate(max(catchUpRatio*speed, publishShare*p.unpaced))
	}
}

// slowestReplica returns the speed of the slowest replica that is behind and that pacing can help, or 0 if there is none.
func (p *partition) slowestReplica(unpaced float64, m *moment) (slowest float64) {
	for _, r := range p.replicas {
		speed := r.growth() / m.seconds
		if r.ignored = max(0, r.ignored-1); r.ignored > 0 || !r.full() || r.ago(0) >= p.bytes.ago(behindTicks) || speed < minSpeed*unpaced {
			continue
		}
		if r.losing++; speed > publishShare*p.unpaced {
			r.losing = 0
		}
		if r.losing > losingTicks {
			r.losing, r.ignored = 0, retryTicks
		} else if slowest == 0 || speed < slowest {
			slowest = speed
		}
	}
	return slowest
}
