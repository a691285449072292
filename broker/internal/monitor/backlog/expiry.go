package backlog

import (
	"context"
	"time"

	"github.com/trunkline/trunkline/protocol"
)

const (
	// usesPerAge is how often a subscription with consumers is used at least in the time after which it would be forgotten.
	usesPerAge = 8
	// clockSyncTime is how long the wall clock of a machine that has just started may take to be set right.
	clockSyncTime = 10 * time.Minute
)

// trustedNow returns the time against which subscriptions expire, given the Watcher's uptime. A clock can be wrong,
// even on all brokers at once, and a deleted cursor cannot be restored. The wall clock is therefore trusted once, after
// clockSyncTime, and can later only move the result back.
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

// lastUse is a subscription's time of last use, and the uptime at which the Watcher first saw that value.
type lastUse struct {
	stamp int64
	seen  time.Duration
	// witnessed says that the use happened while this broker led the partition, so that no wall clock is needed to date it.
	witnessed bool
}

// lastUses has an entry for each partition that was led here at the last look.
type lastUses map[protocol.TopicPartition]map[string]lastUse

func (l lastUses) observe(tp protocol.TopicPartition, name string, stamp int64, up time.Duration) lastUse {
	known, led := l[tp]
	if use, ok := known[name]; ok && use.stamp == stamp {
		return use
	}
	return lastUse{stamp, up, led}
}

// expireIdle deletes subscriptions that have been idle for too long. The time of last use is in the partition's state,
// so it survives leaders. It is 0 below the level that tracks it.
func (w *Watcher) expireIdle(ctx context.Context, up time.Duration) {
	after := w.cfg.ForgetAfter
	if after <= 0 {
		return
	}
	now := w.cfg.Now()
	old, sure := w.trustedNow(now, up)
	paused := w.cfg.RetentionPaused != nil && w.cfg.RetentionPaused()
	before := w.lastUses
	w.lastUses = lastUses{}
	for _, p := range w.cfg.Led() {
		uses := map[string]lastUse{}
		w.lastUses[p.TP] = uses
		for name, c := range p.Log.Cursors() {
			use := before.observe(p.TP, name, c.Used, up)
			uses[name] = use
			used, watched := time.UnixMilli(c.Used), up-use.seen
			if c.Used == 0 || max(now.Sub(used), watched) < after/usesPerAge || ctx.Err() != nil {
				continue
			}
			active, connected := w.cfg.Consumers(p.TP, name)
			switch {
			case active != "" || len(connected) > 0:
				w.cfg.Use(p.TP, name)
			case !sure || paused:
			case !use.witnessed && old.Sub(used) > after:
				w.cfg.Forget(ctx, p.TP, name, old.Add(-after))
			case watched > after:
				w.cfg.Forget(ctx, p.TP, name, used.Add(time.Millisecond))
			}
		}
	}
}
