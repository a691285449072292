package archiver

import (
	"context"
	"time"

	"github.com/trunkline/trunkline/broker/internal/cluster/meta"
	"github.com/trunkline/trunkline/internal/archive"
)

const (
	// tolerance is how late a cut may be, and how far the clock may step, before that is a gap.
	tolerance = 2 * time.Second
	// refreshEvery keeps the latest cut of an idle cluster from growing old enough for a lifecycle rule.
	refreshEvery = 24 * time.Hour
)

// completion says that a cut has everything that was committed before a time. Brokers hand it to the next coordinator.
type completion struct {
	Cut            uint64
	CutMs, UntilMs int64
}

// completeUntil returns the time, in Unix milliseconds, up to which the latest cut is known to have all changes.
func (c *coordinator) completeUntil() int64 {
	if last := c.state.Cut; c.complete.Cut != last.Seq || c.complete.CutMs != last.TimeMs {
		return last.TimeMs
	}
	return max(c.complete.CutMs, c.complete.UntilMs)
}

// learnCompletion ignores what is known about any cut but the latest.
func (c *coordinator) learnCompletion(known completion) {
	if last := c.state.Cut; known.Cut == last.Seq && known.CutMs == last.TimeMs && known.UntilMs >= c.completeUntil() {
		c.complete = known
		c.board.with(func() { c.board.complete = known })
	}
}

// markComplete notes that the latest cut has everything that was committed before a time.
func (c *coordinator) markComplete(until time.Time) {
	c.learnCompletion(completion{c.state.Cut.Seq, c.state.Cut.TimeMs, until.UnixMilli()})
}

// watchClock reports whether the clock has stepped since the latest cut. The next one must then record a gap, even if
// nothing has changed, and no later time may count as complete before that.
func (c *coordinator) watchClock(now time.Time, im *meta.Image) bool {
	nowMs, last := now.UnixMilli(), c.clock
	c.clock = clockReading{nowMs, time.Now()}
	if !last.at.IsZero() && nowMs-last.ms > (time.Since(last.at)+tolerance).Milliseconds() {
		c.steppedForward = true
	}
	return c.state.Cut.Seq > 0 && (c.steppedForward || c.steppedBack(nowMs, im))
}

type clockReading struct {
	ms int64
	at time.Time // by the monotonic clock
}

// steppedBack is false while an earlier release may read the archive, because that relies on ascending times.
func (c *coordinator) steppedBack(nowMs int64, im *meta.Image) bool {
	return im.Level >= meta.LevelRelease05 && c.completeUntil()-nowMs > tolerance.Milliseconds()
}

// gapsBefore returns the gap that a cut at the given time ends, if there is one.
func (c *coordinator) gapsBefore(cutMs int64, im *meta.Image) []archive.Gap {
	from := c.completeUntil()
	if cutMs-from > (c.cfg.Interval+tolerance).Milliseconds() || c.steppedBack(cutMs, im) {
		return []archive.Gap{{FromMs: from, ToMs: cutMs}}
	}
	return nil
}

// confirmIdle tells the archive how far its latest cut is complete, if that is due or a broker waits for it.
func (c *coordinator) confirmIdle(ctx context.Context, awaited bool) error {
	last, until := c.state.Cut, c.completeUntil()
	unconfirmed := time.Duration(until-max(last.TimeMs, c.confirmedMs)) * time.Millisecond
	if due := unconfirmed >= archive.IdleEvery || awaited && unconfirmed > 0; last.Seq == 0 || !due {
		return nil
	}
	if err := c.uploads.checkMounted(ctx, last.Seq); err != nil {
		return err
	}
	if err := c.cfg.Archive.ConfirmIdle(ctx, last, time.UnixMilli(until)); err != nil {
		return err
	}
	c.confirmedMs = until
	return nil
}
