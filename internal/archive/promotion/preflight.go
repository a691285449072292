package promotion

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/trunkline/trunkline/internal/archive"
	"github.com/trunkline/trunkline/protocol"
)

// Plan describes a promotion that has passed its checks, and has changed nothing yet.
type Plan struct {
	Site   string `json:"site"`
	From   string `json:"from"`
	Forced bool   `json:"forced"`
	// Brokers will run the cluster. Down are those of the site that do not answer, or have not reported.
	Brokers []protocol.BrokerID `json:"brokers"`
	Down    []protocol.BrokerID `json:"down,omitempty"`
	// Moment is the time after which a forced promotion loses changes. Unless that is an earlier time, it advances for as
	// long as the active site runs.
	Moment time.Time `json:"moment,omitzero"`
	// Excluded are the partitions that were not being archived then.
	Excluded []string `json:"excluded,omitempty"`
	// WaitMs is how long clients will wait for the lease of the active site to end.
	WaitMs int64 `json:"wait,omitempty"`
	// NoticeMs is how long an idle site may take to notice the promotion.
	NoticeMs int64 `json:"notice,omitempty"`
	// Warnings are the findings that do not stop the promotion, and the checks that could not be made.
	Warnings []string `json:"warnings,omitempty"`
}

// The errors of [Promote] wrap these if a check fails that [Options] can waive.
var (
	ErrClients = errors.New("if that is intended, pass --ignore-clients")
	ErrDisk    = errors.New("if that estimate is wrong, pass --ignore-disk")
)

// preflight checks everything that can be known in advance. It writes only the request that asks standbys for a sign of life.
func (p *promoter) preflight(ctx context.Context) (_ *Plan, err error) {
	plan := &Plan{Site: p.Site, From: p.From, Forced: p.Force, NoticeMs: p.noticeDelay().Milliseconds()}
	if p.Force {
		err = p.checkForced(ctx, plan)
	} else {
		err = p.checkPlanned(ctx, plan)
	}
	if err == nil && p.From != p.Site {
		err = retry(ctx, func() error { return p.checkClients(ctx, plan) })
	}
	return plan, err
}

// checkPlanned leaves it to the active site to ask the standbys for a sign of life, except in a dry run.
func (p *promoter) checkPlanned(ctx context.Context, plan *Plan) error {
	var request string
	if p.DryRun {
		if err := p.probe(ctx); err != nil {
			return err
		}
		request = p.request.ID
	}
	return retry(ctx, func() error {
		if err := p.refresh(ctx); err != nil {
			return err
		}
		state, err := p.head.State(ctx)
		if err != nil {
			return err
		}
		if p.site, err = ReadSite(ctx, p.a, p.Site); err != nil {
			return err
		}
		plan.Brokers = p.site.Standbys()
		return errors.Join(CheckComplete(state), p.site.CheckReady(request, state.Cut.Level))
	})
}

// CheckComplete returns an error if a planned switch from a state would lose changes.
func CheckComplete(s *archive.State) error {
	if names := excludedIn(s); len(names) > 0 {
		return fmt.Errorf("%s is excluded from the archive, so a switch would lose its changes", names[0])
	}
	return nil
}

func excludedIn(s *archive.State) (names []string) {
	for _, g := range s.Groups {
		if g.Excluded {
			names = append(names, g.Name())
		}
	}
	slices.Sort(names)
	return names
}

// probe asks the standbys for a sign of life. A dry run must not replace the request of a real promotion.
func (p *promoter) probe(ctx context.Context) error {
	p.progress("asking the brokers of site %s for their state", p.Site)
	if p.DryRun {
		p.request.Force = true
		other, err := ReadRequest(ctx, p.a)
		if err != nil {
			return err
		}
		if other.Ends(p.request.From) {
			return fmt.Errorf("a promotion of site %s is under way, or its request has not expired yet", other.Site)
		}
	}
	return p.announce(ctx)
}

func (p *promoter) checkForced(ctx context.Context, plan *Plan) (err error) {
	t, earlier := &p.target, p.target
	if *t, err = p.chooseBrokers(ctx); err != nil {
		return err
	}
	if !p.At.IsZero() { // A repeated preflight need not read that time again.
		t.parent, t.bytes, t.intact = earlier.parent, earlier.bytes, earlier.intact
	}
	p.progress("checking that site %s can restore what it lacks", p.Site)
	if err := retry(ctx, func() error { return p.chooseParent(ctx, t) }); err != nil {
		return err
	}
	if p.From == p.Site {
		if err := retry(ctx, func() error { return p.reselectBrokers(ctx, t) }); err != nil {
			return err
		}
	}
	if _, err := p.revokedThrough(t); err != nil {
		return err
	}
	plan.Brokers, plan.Down, plan.WaitMs = t.brokers, p.Down, p.head.Cut.LeaseMs
	plan.Moment, plan.Excluded = t.parent.Cut.Time(), excludedIn(t.parent)
	if !p.At.IsZero() && !t.intact {
		plan.Warnings = append(plan.Warnings, "the archive is damaged after that time, so the active site sets aside all partitions that have changed since")
	}
	return p.checkDisks(plan)
}

// checkDisks has nothing to check if the brokers already follow the state with their final shares.
func (p *promoter) checkDisks(plan *Plan) error {
	t := &p.target
	if t.bytes == 0 {
		return nil
	}
	for _, id := range t.brokers {
		disk := p.site.Report(id).Disk
		if disk == (Disk{}) {
			plan.Warnings = append(plan.Warnings, fmt.Sprintf("broker %d has not reported its disk space, so that was not checked", id))
			continue
		}
		if p.From == p.Site && !p.At.IsZero() && !t.intact {
			disk.Changing = disk.Used
		}
		if err := disk.check(t.bytes, len(t.brokers)); err != nil && p.IgnoreDisk {
			plan.Warnings = append(plan.Warnings, fmt.Sprintf("broker %d %v", id, err))
		} else if err != nil {
			err = fmt.Errorf("broker %d of site %s %w", id, p.Site, err)
			if p.Survivors != nil { // `cluster recover` has no waiver.
				return err
			}
			return fmt.Errorf("%w; %w", err, ErrDisk)
		}
	}
	return nil
}

// checkClients only warns of a forced promotion, because a site that some clients can use is better than none.
func (p *promoter) checkClients(ctx context.Context, plan *Plan) error {
	active, err := ReadSite(ctx, p.a, p.From)
	if err != nil {
		return err
	}
	active, standby := active.Only(p.head.Cut.Brokers), p.site.Only(plan.Brokers)
	if len(active.describing()) == 0 || len(standby.describing()) < len(standby.Reports) {
		plan.Warnings = append(plan.Warnings, "some brokers have not reported their listeners, certificates and logins, so compare those yourself")
	}
	if err := standby.CheckClients(active); err != nil && (p.Force || p.IgnoreClients) {
		plan.Warnings = append(plan.Warnings, err.Error())
	} else if err != nil {
		return finalError{fmt.Errorf("%w; %w", err, ErrClients)}
	}
	return nil
}
