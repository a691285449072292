package broker

import (
	"context"
	"time"

	"github.com/trunkline/trunkline/broker/internal/backend"
	"github.com/trunkline/trunkline/internal/wait"
)

// When a whole cluster stops, its last brokers have no majority with which to record the ends of their MQTT connections.
// They may also be the last to return. Each broker therefore remembers its own planned stop, and as a coordinator
// attributes to it the connections that nobody renews after the start.

const (
	// restartWindow is how long after it is ready a broker does so. That covers the first elections and transfers.
	restartWindow = 30 * time.Second
	readyPoll     = time.Second
)

func (b *Broker) recordPlannedStop() {
	if err := b.dir.RecordStop(time.Now()); err != nil {
		b.log.Warn("cannot record the planned stop", "error", err)
	}
}

// readPlannedStop never refuses the start, because only the grace period of wills depends on it.
func (b *Broker) readPlannedStop(context.Context) error {
	if at, err := b.dir.TakeStop(); err != nil {
		b.log.Warn("cannot read the time of the last planned stop", "error", err)
	} else if !at.IsZero() {
		b.plannedStop.Store(&at)
	}
	return nil
}

func (b *Broker) forgetPlannedStop(ctx context.Context) {
	for b.plannedStop.Load() != nil && wait.For(ctx, readyPoll) {
		if b.Ready() == nil && wait.For(ctx, restartWindow) {
			b.plannedStop.Store(nil)
		}
	}
}

// restartGrace implements the field of [backend.SessionsConfig]. Clients back off for about as long as they have waited.
func (b *Broker) restartGrace(opened time.Time) time.Duration {
	stopped := b.plannedStop.Load()
	// A planned switch may have sealed the sessions before the end of the connection was recorded.
	if t := b.meta.Image().Timeline; t.TimeMs != t.RecoveredMs && opened.UnixMilli() < t.TimeMs {
		stopped = new(time.UnixMilli(t.TimeMs))
	}
	if stopped == nil || opened.After(b.started) {
		return 0
	}
	return b.cfg.MQTT.WillGrace + min(max(time.Since(*stopped), 0), backend.MaxReconnectBackoff)
}
