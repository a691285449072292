package alarm

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/trunkline/trunkline/internal/wait"
)

// outageAfter is how long the metadata must have had no leader for that to be reported. An election is shorter.
const outageAfter = 10 * time.Second

// outage tracks the periods in which a broker knows no leader of the metadata. No alarm can be written during one.
type outage struct {
	started bool      // there has been a leader: the wait for the first one is no outage
	since   time.Time // zero: there is a leader
	pending *Event    // of the last outage, until it is written
}

// observe notes whether there is a leader now.
func (o *outage) observe(now time.Time, led bool) {
	if !led {
		if o.started && o.since.IsZero() {
			o.since = now
		}
		return
	}
	if long := now.Sub(o.since); !o.since.IsZero() && long >= outageAfter {
		c := Condition{Resource: "cluster", Type: "majority_lost", Severity: Critical,
			Text: fmt.Sprintf("A broker could not reach a majority of the metadata's voters for %v, from %s. The outage has ended.",
				long.Round(time.Second), o.since.Format(time.RFC3339)),
			ToDo: "Unless that broker alone was cut off, the cluster had no majority and raised no alarms meanwhile. The brokers' logs show the cause."}
		o.pending = &Event{Kind: Raised, Time: now, Alarm: Alarm{ID: c.ID(), Condition: c, Raised: o.since}}
	}
	o.started, o.since = true, time.Time{}
}

// reportOutages raises an alarm after each outage, until ctx ends. Every broker does so, because the next watcher may be one that was down.
// The watcher clears the alarm, like any whose condition is gone.
func (w *Watcher) reportOutages(ctx context.Context) {
	var o outage
	for wait.For(ctx, roleCheckInterval) {
		led := w.cfg.HasLeader()
		if o.observe(now(), led); !led || o.pending == nil {
			continue
		}
		if err := w.raise(ctx, *o.pending); err != nil {
			w.cfg.Log.Debug("a loss of quorum could not be reported yet", "error", err)
			wait.For(ctx, retryDelay)
			continue
		}
		o.pending = nil
	}
}

// raise appends an event. Readers ignore it if another broker has raised the alarm already (Inv2).
func (w *Watcher) raise(ctx context.Context, e Event) error {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	c, err := w.cfg.Connect(ctx)
	if err != nil {
		return err
	}
	defer func() { _ = c.Close(ctx) }() // the result of the publish is what counts
	v, err := Open(ctx, c, w.cfg.Topic)
	if err != nil {
		return err
	}
	p, err := c.Producer(ctx, w.cfg.Topic)
	if err == nil {
		err = v.publish(ctx, p, e)
	}
	return errors.Join(err, v.Close(ctx))
}
