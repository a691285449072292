package promotion

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/trunkline/trunkline/internal/archive"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
)

const (
	// downAfter is how long a standby broker may take to answer a forced request.
	downAfter = 2500 * time.Millisecond
	// yieldAfter is how long the tool races the active site before it asks that to pause, which increases the loss.
	yieldAfter = time.Second
	// maxYields bounds how often it asks.
	maxYields = 5
	// staleAfter is the age at which the latest cut may predate an outage of the store. A running site needs up to
	// reportWithin after such an outage to delete the reports of the brokers that it has decommissioned meanwhile.
	staleAfter, reportWithin = 2 * time.Second, 3500 * time.Millisecond
)

// target is what a forced promotion is going to publish.
type target struct {
	brokers []protocol.BrokerID
	parent  *archive.State
	checked uint64 // the cut up to which the brokers have the data or can get it
	bytes   int64  // that a restore of the whole state reads; 0 if the brokers need only a part
	intact  bool   // the latest cut can be restored, even if the promotion abandons it
}

// force publishes the target. The command began at the cut seen, and a running site archives that moment by archivedBy.
func (p *promoter) force(ctx context.Context, seen uint64, archivedBy time.Time) error {
	t := &p.target
	if !p.At.IsZero() && !p.ReviveRevokedRights {
		p.awaitRevocations(ctx, seen, archivedBy)
	}
	err := p.publish(ctx, t)
	for began, yields := time.Now(), 0; errors.Is(err, archive.ErrConflict) && yields < maxYields; err = p.publish(ctx, t) {
		if time.Since(began) >= yieldAfter {
			p.progress("site %s is still running: asking it to pause its cuts", p.From)
			p.request.Yield, yields, began = true, yields+1, time.Now()
			if err := p.announce(ctx); err != nil {
				return err
			}
		}
	}
	p.Excluded = excludedIn(t.parent)
	return err
}

// awaitRevocations lets a running site archive what was revoked just before the command. The cut after the one that
// the command has seen may have been under way by then. An idle or stopped site makes none, so there is a deadline.
func (p *promoter) awaitRevocations(ctx context.Context, seen uint64, deadline time.Time) {
	for p.head.Cut.Seq < seen+2 && time.Now().Before(deadline) && wait.For(ctx, poll) {
		_ = p.head.Refresh(ctx) // The publication reads it again, and reports the error.
	}
}

// publish tries to create the next cut. The error wraps archive.ErrConflict if another writer has.
func (p *promoter) publish(ctx context.Context, t *target) error {
	uncertain, tried := false, uint64(0)
	err := retry(ctx, func() (err error) {
		if err := p.refresh(ctx); err != nil || p.Timeline != nil {
			return err
		}
		uncertain = uncertain && p.head.Cut.Seq == tried
		tried = p.head.Cut.Seq
		if err := p.chooseParent(ctx, t); err != nil {
			return err
		}
		next := archive.Timeline{ID: p.request.ID, AbandonedIntact: t.intact}
		if next.RevokedThrough, err = p.revokedThrough(t); err != nil {
			return err
		}
		p.Timeline, err = p.head.Begin(ctx, next, t.parent, p.site, t.brokers)
		if errors.Is(err, archive.ErrConflict) && !uncertain { // Otherwise the other writer may be an earlier attempt.
			return finalError{err}
		}
		uncertain = true
		return err
	})
	if err != nil && uncertain && !isFinal(err) {
		return fmt.Errorf("%w; %w", err, ErrUnknown)
	}
	return err
}

// revokedThrough returns the cut whose revocations the timeline keeps, or 0. A member of an earlier release would begin
// with the old rights, and so with other metadata than its peers.
func (p *promoter) revokedThrough(t *target) (uint64, error) {
	if p.ReviveRevokedRights || t.parent.Cut.Seq == p.head.Cut.Seq {
		return 0, nil
	}
	for _, id := range t.brokers {
		if p.site.Report(id).Levels.Highest < archive.RevocationsLevel {
			return 0, finalError{fmt.Errorf("broker %d of site %s last ran a release that would make revoked credentials and rights valid again: "+
				"upgrade and start it, or accept that with --revive-revoked-rights", id, p.Site)}
		}
	}
	return p.head.Cut.Seq, nil
}

func (p *promoter) chooseBrokers(ctx context.Context) (t target, err error) {
	if p.From == p.Site { // Its brokers need not run, because stopping them is a natural response to a mistake.
		all := p.head.Cut.Brokers
		if p.Survivors != nil {
			all = p.Survivors
		}
		t.brokers = slices.DeleteFunc(slices.Clone(all), func(id protocol.BrokerID) bool {
			return !slices.Contains(p.head.Cut.Brokers, id) || !p.site.Report(id).belongsTo(p.head.Timeline)
		})
		p.Down = slices.DeleteFunc(slices.Clone(all), func(id protocol.BrokerID) bool { return slices.Contains(t.brokers, id) })
		if len(t.brokers) <= len(all)/2 {
			return t, fmt.Errorf("only %d of the %d brokers of site %s have reported to the archive as its members: "+
				"restart the others, and if brokers were added or removed recently, let the site run until it has made a new cut", len(t.brokers), len(all), p.Site)
		}
		return t, nil
	}
	if err := p.probe(ctx); err != nil {
		return t, err
	}
	before, began := p.site, time.Now()
	err = retry(ctx, func() (err error) {
		waited := time.Since(began) >= downAfter
		if p.site, err = ReadSite(ctx, p.a, p.Site); err != nil {
			return err
		}
		if t, err = p.standbys(before, waited); err != nil {
			return errors.Join(p.refresh(ctx), err)
		}
		return nil
	})
	return t, err
}

// reselectBrokers chooses the active site's brokers again, because some may have left during the verification or while
// the store was down.
func (p *promoter) reselectBrokers(ctx context.Context, t *target) (err error) {
	if err := p.refresh(ctx); err != nil {
		return err
	}
	if time.Since(time.UnixMilli(p.head.Cut.TimeMs)) > staleAfter {
		if !wait.For(ctx, reportWithin) {
			return ctx.Err()
		}
		if err := p.refresh(ctx); err != nil {
			return err
		}
	}
	if p.site, err = ReadSite(ctx, p.a, p.Site); err != nil {
		return err
	}
	current, err := p.chooseBrokers(ctx)
	t.brokers = current.brokers
	return err
}

// standbys returns the brokers of the new timeline. Those that are down stay members, and catch up when they return,
// unless a partition would lack its majority. In that case the others restore their replicas.
func (p *promoter) standbys(before Site, waited bool) (target, error) {
	all := p.site.Standbys()
	t, spare := target{checked: p.head.Cut.Seq}, len(all)
	errs := []error{fmt.Errorf("at least half of the brokers of site %s must be following the archive", p.Site)}
	p.Down = nil
	for _, id := range all {
		r := p.site.Report(id)
		if err := p.checkStandby(r, before.Report(id)); err != nil {
			p.Down, errs = append(p.Down, id), append(errs, fmt.Errorf("broker %d %w", id, err))
			if r.Broker == 0 {
				spare = 0
			}
			continue
		}
		t.brokers, t.checked, spare = append(t.brokers, id), min(t.checked, r.Seq), min(spare, r.Spare)
		if !slices.Equal(r.Brokers, all) {
			t.checked = 0
		}
	}
	switch {
	case len(t.brokers) == 0 || len(p.Down) > len(t.brokers) || len(p.Down) > 0 && !waited:
		return t, errors.Join(errs...)
	case len(p.Down) <= spare:
		t.brokers = all
	default:
		t.checked = 0
	}
	return t, nil
}

func (p *promoter) checkStandby(r, before Report) error {
	switch {
	case r.Serves != "" || r.Broker == 0 || r.TimeMs == before.TimeMs && r.Request == before.Request:
		return errors.New("does not answer")
	case !p.At.IsZero(): // An earlier time may be the way around its problem.
	case r.Problem != "":
		return errors.New("cannot follow the archive: " + r.Problem)
	}
	return nil
}

// chooseParent sets the cut from which the site continues, and proves that it can be restored.
func (p *promoter) chooseParent(ctx context.Context, t *target) error {
	if t.parent != nil && !p.At.IsZero() {
		return nil
	}
	parent, err := p.stateAt(ctx)
	if err != nil {
		return err
	}
	for _, id := range t.brokers {
		if level := parent.Cut.Level; !slices.Contains(p.Down, id) && !p.site.Report(id).Levels.Has(level) {
			return finalError{fmt.Errorf("broker %d of site %s must be upgraded to a release that supports level %d", id, p.Site, level)}
		}
	}
	if !p.At.IsZero() || t.checked < max(parent.Cut.TimelineSeq, parent.Cut.Oldest) {
		t.checked = 0
	}
	bytes, err := p.verify(ctx, parent, t.checked)
	if err != nil {
		return fmt.Errorf("cut %d cannot be restored: %w", parent.Cut.Seq, err)
	}
	if t.checked == 0 {
		t.bytes, t.intact = bytes, parent.Cut.Seq == p.head.Cut.Seq
	}
	if !p.At.IsZero() {
		if err = p.verifyAbandoned(ctx, parent); err != nil && !archive.IsDamage(err) {
			return err
		}
		t.intact = err == nil
	}
	t.parent, t.checked = parent, parent.Cut.Seq
	return nil
}

func (p *promoter) stateAt(ctx context.Context) (*archive.State, error) {
	if p.At.IsZero() {
		return p.head.State(ctx)
	}
	c, err := p.a.At(ctx, p.At)
	if err != nil {
		return nil, err
	}
	return p.a.State(ctx, c.Seq)
}
