package broker

import (
	"context"
	"time"

	"github.com/trunkline/trunkline/broker/internal/cluster/liveness"
	"github.com/trunkline/trunkline/broker/internal/cluster/meta"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
)

const (
	stepDownEvery = 500 * time.Millisecond
	// steadyAfter is how long a broker must have been alive and well to get back the leaderships that it is preferred for.
	steadyAfter = 5 * time.Second
)

// stepDownWhenUnfit transfers leaderships away while this broker is not active or is low on disk space. It repeats,
// because elections and moves bring new ones.
func (b *Broker) stepDownWhenUnfit() {
	for {
		if self, known := b.meta.Image().Broker(b.cfg.Broker); known && self.State != meta.Active {
			b.shedLeaderships(b.ctx, "the broker is "+self.State.String())
		} else if b.disk.Low() {
			b.shedLeaderships(b.ctx, "the disk is nearly full")
		}
		select {
		case <-b.ctx.Done():
			return
		case <-b.diskChanged:
		case <-time.After(wait.Aligned(stepDownEvery)):
		}
	}
}

// shedLeaderships makes one round of leadership transfers to brokers that are active and have disk space.
func (b *Broker) shedLeaderships(ctx context.Context, why string) {
	if err := b.controller.ShedLeaderships(ctx); err != nil && b.ctx.Err() == nil {
		b.log.Warn("leadership transfer failed; retrying", "why", why, "error", err)
	}
}

// canLead reports whether a broker may receive leaderships that no better candidate takes.
func (b *Broker) canLead(id protocol.BrokerID) bool {
	return b.detector.Alive(id) && !b.detector.Stopping(id)
}

// steppingDown reports whether a broker would pass a leadership on at once, because it is stopping, drained or leaving.
func (b *Broker) steppingDown(id protocol.BrokerID) bool {
	m, known := b.meta.Image().Broker(id)
	return known && m.State != meta.Active || b.detector.Stopping(id)
}

// canServe reports whether a broker may lead and would accept publishes.
func (b *Broker) canServe(id protocol.BrokerID) bool {
	m, known := b.meta.Image().Broker(id)
	return known && m.State == meta.Active && b.detector.CanServe(id)
}

// diskLow reports whether a broker says that its disk is nearly full.
func (b *Broker) diskLow(id protocol.BrokerID) bool {
	if id == b.cfg.Broker {
		return b.disk.Low()
	}
	v, _ := b.detector.View(id)
	return v.ShortDisk
}

// onlyStarved reports whether a shortage of CPU is all that keeps a broker from serving.
func (b *Broker) onlyStarved(id protocol.BrokerID) bool {
	if id == b.cfg.Broker {
		return b.cpu.Starved() && !b.disk.Low() && !b.draining.Load() && !b.diskStalls()
	}
	v, _ := b.detector.View(id)
	return v.Starved && !v.ShortDisk && !v.StalledDisk && !b.detector.Stopping(id)
}

// avoidForPlacement reports whether a broker should get no replicas of new partitions, because its disk is nearly full
// or a majority does not hear it.
func (b *Broker) avoidForPlacement(id protocol.BrokerID) bool {
	v, watched := b.detector.View(id)
	return b.diskLow(id) || watched && v.State != liveness.Alive && !v.Missed.IsZero()
}

// steady reports whether a broker can serve and has been alive for steadyAfter.
func (b *Broker) steady(id protocol.BrokerID) bool {
	v, known := b.detector.View(id)
	return known && v.State == liveness.Alive && time.Since(v.Since) >= steadyAfter && b.canServe(id)
}

// deadFor returns how long neither this broker nor a majority has heard from a broker, or 0 if it is alive. For a
// broker that only this one cannot hear it returns a nanosecond, so that nothing is done that requires a long absence.
func (b *Broker) deadFor(id protocol.BrokerID) time.Duration {
	if id == b.cfg.Broker {
		return 0
	}
	v, known := b.detector.View(id)
	switch {
	case !known: // it was registered a moment ago
		return time.Nanosecond
	case v.State == liveness.Alive:
		return 0
	case v.Missed.IsZero(): // the way from it to this broker is cut, and others hear it
		return time.Nanosecond
	}
	return max(min(time.Since(v.Since), time.Since(v.Missed)), time.Nanosecond)
}
