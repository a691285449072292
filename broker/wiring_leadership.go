package broker

import (
	"context"
	"time"

	"github.com/trunkline/trunkline/broker/internal/liveness"
	"github.com/trunkline/trunkline/broker/internal/meta"
	"github.com/trunkline/trunkline/protocol"
)

const (
	asideEvery = 500 * time.Millisecond
	// steadyAfter is how long a broker must have been alive and well to get back the leaderships that it is preferred for.
	steadyAfter = 5 * time.Second
)

// standAside hands leaderships to others while this broker is not active or short of disk, as often as elections or moves bring new ones.
func (b *Broker) standAside() {
	for {
		if self, known := b.meta.Image().Broker(b.cfg.Broker); known && self.State != meta.Active {
			b.relieve(b.ctx, "the broker is "+self.State.String())
		} else if b.disk.Low() {
			b.relieve(b.ctx, "the disk is nearly full")
		}
		select {
		case <-b.ctx.Done():
			return
		case <-b.diskChanged:
		case <-time.After(asideEvery):
		}
	}
}

// relieve makes one round of leadership transfers to brokers that are active and have disk space.
func (b *Broker) relieve(ctx context.Context, why string) {
	if err := b.controller.ShedLeaderships(ctx); err != nil && b.ctx.Err() == nil {
		b.log.Warn("leadership transfer failed; retrying", "why", why, "error", err)
	}
}

// heir reports whether a broker may be handed leaderships that nobody better takes.
func (b *Broker) heir(id protocol.BrokerID) bool {
	return b.detector.Alive(id) && !b.detector.Stopping(id)
}

// aside reports whether a broker would hand on at once what it leads: it stops, is drained or leaves.
func (b *Broker) aside(id protocol.BrokerID) bool {
	m, known := b.meta.Image().Broker(id)
	return known && m.State != meta.Active || b.detector.Stopping(id)
}

// roomy reports whether a broker would take publishes and may have leaderships.
func (b *Broker) roomy(id protocol.BrokerID) bool {
	m, known := b.meta.Image().Broker(id)
	return known && m.State == meta.Active && b.detector.CanServe(id)
}

// full reports whether a broker says that its disk is nearly full.
func (b *Broker) full(id protocol.BrokerID) bool {
	if id == b.cfg.Broker {
		return b.disk.Low()
	}
	v, _ := b.detector.View(id)
	return v.ShortDisk
}

// onlyStarved reports whether a broker would be roomy if it got enough of the processors.
func (b *Broker) onlyStarved(id protocol.BrokerID) bool {
	if id == b.cfg.Broker {
		return b.cpu.Starved() && !b.disk.Low() && !b.draining.Load() && !b.diskStalls()
	}
	v, _ := b.detector.View(id)
	return v.Starved && !v.ShortDisk && !v.StalledDisk && !b.detector.Stopping(id)
}

// unfit reports whether a broker should get no replicas of new partitions: its disk is nearly full, or a majority does not hear it.
func (b *Broker) unfit(id protocol.BrokerID) bool {
	v, watched := b.detector.View(id)
	return b.full(id) || watched && v.State != liveness.Alive && !v.Missed.IsZero()
}

// steady reports whether a broker is alive and roomy, and has been so for steadyAfter.
func (b *Broker) steady(id protocol.BrokerID) bool {
	v, known := b.detector.View(id)
	return known && v.State == liveness.Alive && time.Since(v.Since) >= steadyAfter && b.roomy(id)
}

// deadFor returns how long a broker has been heard neither here nor by a majority, 0 for one that is alive. One that is only not heard here
// is not alive, and has been dead for no time: what is done about a broker that is gone for long is not done about it.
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
