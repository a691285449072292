package broker

import (
	"context"
	"slices"
	"time"

	"github.com/trunkline/trunkline/broker/internal/meta"
)

// DrainLimit bounds Drain: after it the broker stops whatever is left to hand over.
const DrainLimit = 8 * time.Second

// Drain tells clients to move and hands over every leadership, until ctx ends. The broker still serves afterwards what cannot be
// handed over; Close stops it. The other brokers give it none back: they are told that it stops.
func (b *Broker) Drain(ctx context.Context) error {
	if b.draining.Swap(true) {
		return nil
	}
	b.log.Info("draining")
	deadline, ok := ctx.Deadline()
	if !ok {
		deadline = time.Now().Add(DrainLimit)
	}
	b.server.Drain(time.Until(deadline))
	err := b.controller.Drain(ctx)
	b.linger(ctx)
	if sole := b.controller.WithoutSuccessor(); sole != "" {
		b.log.Warn("partitions become unavailable: no other broker can lead them", "partitions", sole)
	}
	return err
}

// untilHeard is how long a broker stays after its hand-overs: others hear by a ping that it stops, and may have begun before to hand it something.
const untilHeard = 300 * time.Millisecond

// linger gives clients a moment to leave by themselves, and other brokers that stop too to hand over what they began to hand to this one
// before they heard that it stops. What comes here meanwhile is handed over again.
func (b *Broker) linger(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	tick := time.NewTicker(10 * time.Millisecond)
	defer tick.Stop()
	for begun := time.Now(); b.server.Connections() > 0 || b.mayGet(time.Since(begun) < untilHeard); {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
			_ = b.controller.Drain(ctx)
		}
	}
}

// mayGet reports whether another broker that lives may still hand this one a leadership: it stops too, or perhaps has not heard yet that this
// one does.
func (b *Broker) mayGet(unheard bool) bool {
	return slices.ContainsFunc(b.meta.Image().Brokers(), func(m meta.Broker) bool {
		return m.ID != b.cfg.Broker && b.detector.Alive(m.ID) && (unheard || b.detector.Stopping(m.ID))
	})
}
