package site

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/trunkline/trunkline/broker/internal/cluster/meta"
	"github.com/trunkline/trunkline/internal/archive"
	"github.com/trunkline/trunkline/internal/archive/promotion"
	"github.com/trunkline/trunkline/internal/failpoint"
	"github.com/trunkline/trunkline/internal/wait"
)

const (
	// switchTimeout is how long a site stays sealed before it calls the switch off.
	switchTimeout = 8 * time.Second
	// isolationMargin covers the pings that were under way when a broker was cut off, and its next look at them.
	isolationMargin = 500 * time.Millisecond
	// yieldTime is how long a site pauses its cuts for a forced promotion that asks for it.
	yieldTime = 30 * time.Second
)

// SealedFor implements the archiver's hook of that name.
func (a *Active) SealedFor(ctx context.Context) (site string, asleep []uint64) {
	if until := a.yieldUntil.Load(); until != nil && time.Until(*until) > 0 {
		wait.For(ctx, time.Until(*until))
	}
	im, sealed := a.cfg.Meta.Image(), a.sealed.Load()
	if !sealed.isAt(im) || a.cfg.Meta.Sync(ctx) != nil || a.cfg.Meta.Image().Version != im.Version {
		return "", nil
	}
	return im.Timeline.SealedFor, sealed.asleep
}

// coordinator drives planned switches while its broker leads the metadata. One goroutine uses it.
type coordinator struct {
	*Active
	head    promotion.Head
	yielded string    // the ID of the last request for which cuts have paused
	unsure  string    // the ID of a request that the store may have marked as used up, although no switch began
	since   time.Time // when it first saw the current seal
	asked   time.Time // when it first asked the brokers to apply that seal
	reason  error     // why the current switch has not finished
}

func (c *coordinator) run(ctx context.Context) {
	for c.head.Archive = c.cfg.Archive; c.pause(ctx); {
		var err error
		switch im := c.cfg.Meta.Image(); {
		case im.Timeline.ID == "" || c.cfg.Meta.Leader() != c.cfg.Self.Broker:
			c.since, c.reason = time.Time{}, nil
		case im.Timeline.SealedFor == "":
			c.since, c.reason = time.Time{}, nil
			if !c.cfg.Idle() { // Only a standby takes over, and only a site that makes cuts must yield.
				err = c.answerRequest(ctx, im)
			}
		case im.Timeline.SealedFor == im.Timeline.Site:
			err = c.callOff(ctx, im)
		default:
			err = c.handOver(ctx, im)
		}
		if err != nil {
			c.cfg.Log.Debug("a step of switching sites failed, and will be repeated", "error", err)
		}
	}
}

func (c *coordinator) answerRequest(ctx context.Context, im *meta.Image) error {
	r, err := promotion.ReadRequest(ctx, c.cfg.Archive)
	if err != nil || !r.Ends(im.Timeline.ID) {
		return err
	}
	if r.Force {
		if r.Yield && c.yielded != r.ID {
			c.yielded = r.ID
			c.yieldUntil.Store(new(time.Now().Add(yieldTime)))
		}
		return nil
	}
	answer, err := promotion.ReadAnswer(ctx, c.cfg.Archive)
	if err != nil || answer.ID == r.ID && answer.Waiting == "" && c.unsure != r.ID {
		return err
	}
	answer = promotion.Answer{ID: r.ID}
	if err := c.checkReady(ctx, r, im); err != nil {
		answer.Waiting = err.Error()
	}
	c.unsure = r.ID
	// The request is used up before the seal, so that it pauses clients at most once.
	if err := answer.Put(ctx, c.cfg.Archive); err != nil || answer.Waiting != "" {
		return err
	}
	c.unsure = ""
	c.cfg.Log.Info("sealing the cluster for a planned switch", "to", r.Site)
	ctx, cancel := context.WithTimeout(ctx, switchTimeout)
	defer cancel()
	return c.cfg.Meta.Seal(ctx, r.Site)
}

func (c *coordinator) checkReady(ctx context.Context, r promotion.Request, im *meta.Image) error {
	if lag := c.cfg.ArchiveLag(); lag > promotion.MaxLag {
		c.cfg.Cut() // It may merely be waiting for its interval.
		return fmt.Errorf("the archive is %v behind site %s: see `trunkline cluster health`", lag.Round(time.Second), im.Timeline.Site)
	}
	state, err := c.latest(ctx, im)
	if err != nil {
		return err
	}
	if err := promotion.CheckComplete(state); err != nil {
		return err
	}
	standby, err := promotion.ReadSite(ctx, c.cfg.Archive, r.Site)
	if err != nil {
		return err
	}
	if err := standby.CheckReady(r.ID, im.Level); err != nil || r.IgnoreClients {
		return err
	}
	active, err := promotion.ReadSite(ctx, c.cfg.Archive, im.Timeline.Site)
	if err != nil {
		return err
	}
	return standby.Only(standby.Standbys()).CheckClients(active.Only(state.Cut.Brokers))
}

// latest returns the state of the archive, provided that its timeline is still that of the image.
func (c *coordinator) latest(ctx context.Context, im *meta.Image) (*archive.State, error) {
	if err := c.head.Refresh(ctx); err != nil {
		return nil, err
	}
	if c.head.Timeline.ID != im.Timeline.ID {
		return nil, ErrFenced
	}
	return c.head.State(ctx)
}

func (c *coordinator) handOver(ctx context.Context, im *meta.Image) error {
	if c.since.IsZero() {
		c.since = time.Now()
		c.cfg.BeforeSeal(ctx)
	}
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	switch {
	case time.Since(c.since) > switchTimeout:
		c.cfg.Log.Warn("calling the planned switch off; clients resume as soon as the archive has recorded that", "reason", c.reason)
		return c.cfg.Meta.Reseal(ctx, im.Timeline.Site, im.Version)
	case c.sealed.Load().isAt(im):
		return nil
	}
	if c.asked.Before(c.since) {
		c.asked = time.Now()
	}
	var sealed *completeSeal
	if sealed, c.reason = c.sealAll(ctx, im); c.reason != nil {
		return c.reason
	}
	if sealed.answers < len(im.Brokers()) && time.Since(c.asked) < c.cfg.SilentAfter+isolationMargin {
		c.reason = errors.New("a broker that does not answer may still be ready")
		return c.reason
	}
	failpoint.Hit("afterSiteSeal")
	c.reason = fmt.Errorf("site %s did not take over within %v", im.Timeline.SealedFor, switchTimeout)
	c.sealed.Store(sealed)
	c.cfg.Cut()
	return nil
}

// callOff publishes a cut even if the latest is not final, because a final one may still be on its way to the store.
func (c *coordinator) callOff(ctx context.Context, im *meta.Image) error {
	state, err := c.latest(ctx, im)
	if err != nil {
		return err
	}
	last := state.Cut
	empty := archive.Cut{Brokers: last.Brokers, Level: last.Level, LeaseMs: last.LeaseMs, Uploading: last.Uploading}
	if empty.Uploading == 0 { // An upload may have begun since.
		empty.Uploading = last.Seq
	}
	if _, err := c.cfg.Archive.Append(ctx, state, empty); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	if err := c.cfg.Meta.Reseal(ctx, "", im.Version); err != nil {
		return err
	}
	c.cfg.Log.Info("the planned switch is called off, and this site serves again")
	answer, err := promotion.ReadAnswer(ctx, c.cfg.Archive)
	if err != nil {
		return err
	}
	if c.reason == nil {
		c.reason = errors.New("the switch did not finish in time")
	}
	answer.Failed = c.reason.Error()
	return answer.Put(ctx, c.cfg.Archive)
}
