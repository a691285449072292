package backlog

import (
	"context"
	"time"
)

const (
	// usesPerAge is how often a subscription with consumers is used at least in the time after which it would be forgotten.
	usesPerAge = 8
	// clockSyncTime is how long the wall clock of a machine that has just started may take to be set right.
	clockSyncTime = 10 * time.Minute
)

// trustedNow returns the time by which subscriptions are old, when the Watcher has run for up. A clock can be set wrong, also on all brokers at
// once, and a cursor that was deleted is gone. So the wall clock is believed once, after settleTime; later it may only turn out to be ahead.
func (w *Watcher) trustedNow(now time.Time, up time.Duration) (t time.Time, ok bool) {
	if up < clockSyncTime {
		return t, false
	}
	now = now.Round(0)
	if w.startTime.IsZero() {
		w.startTime = now.Add(-up)
	}
	if t = w.startTime.Add(up); now.Before(t) {
		t = now
	}
	return t, true
}

// expireIdle has subscriptions forgotten that nobody has used for long. When they were used is in the state of the partition, so that it
// survives leaders. Below the level that keeps it, it is 0.
func (w *Watcher) expireIdle(ctx context.Context, up time.Duration) {
	after := w.cfg.ForgetAfter
	if after <= 0 {
		return
	}
	now := w.cfg.Now()
	old, sure := w.trustedNow(now, up)
	for _, p := range w.cfg.Led() {
		for name, c := range p.Log.Cursors() {
			idle := now.Sub(time.UnixMilli(c.Used))
			if c.Used == 0 || idle < after/usesPerAge || ctx.Err() != nil {
				continue
			}
			active, connected := w.cfg.Consumers(p.TP, name)
			switch {
			case active != "" || len(connected) > 0:
				w.cfg.Use(p.TP, name)
			case sure && old.Sub(time.UnixMilli(c.Used)) > after:
				w.cfg.Forget(ctx, p.TP, name, old.Add(-after))
			}
		}
	}
}
