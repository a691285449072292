// Package promotion makes another site the active one. The tool and the sites communicate only through the archive's
// store, which holds these documents beside the log:
//
//	sites/SITE/BROKER   a broker's [Report]
//	promotion/request   the latest [Request]
//	promotion/answer    the active site's [Answer]
//
// The documents only guide the parties. Who creates the next cut decides every race.
//
// Each promotion begins with a preflight, which checks the members, the archive, disk space and what clients need.
// In a forced promotion, the tool itself publishes the new timeline. In a planned one, it only makes the request and
// watches: the active site seals itself, and the standby publishes the timeline once it has the final cut.
package promotion

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/trunkline/trunkline/internal/archive"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
)

const (
	poll = 100 * time.Millisecond
	// patience is how long the tool repeats one step.
	patience = 20 * time.Second
	// firstReport is how long a standby that has just been started may take to report.
	firstReport = 3 * time.Second
	// requestLifetime covers a whole planned switch of an idle site, and clocks that differ by a minute.
	requestLifetime = 2*time.Minute + IdlePoll
)

// The errors of [Promote] wrap these where they apply.
var (
	ErrLost    = errors.New("another promotion was first")
	ErrActive  = errors.New("is already active")
	ErrUnknown = errors.New("the promotion may still take effect: see `trunkline archive status`")
)

// Options describes a promotion.
type Options struct {
	Site string
	// Force promotes without the active site, and loses what that has not archived.
	Force bool
	// At, which requires Force, returns to an earlier time. Site may then be the active one.
	At time.Time
	// ReviveRevokedRights, which requires At, also returns to the credentials and rights of that time. Otherwise those
	// that were revoked later stay revoked.
	ReviveRevokedRights bool
	// Survivors, which requires Force, continues the active site with only these brokers.
	Survivors []protocol.BrokerID
	// IgnoreClients and IgnoreDisk turn those findings of the preflight into warnings.
	IgnoreClients, IgnoreDisk bool
	// DryRun stops after the preflight.
	DryRun bool
	// OnPlan, if set, receives the result of the preflight. Its error ends the promotion.
	OnPlan func(*Plan) error
	// OnProgress, if set, receives a line for each step.
	OnProgress func(string)
}

// Result describes a promotion that has taken effect.
type Result struct {
	// Timeline is the new timeline, or nil after a dry run. If it is forced, changes after its ParentTimeMs are lost.
	Timeline *archive.Timeline `json:"timeline"`
	// From is the site that was active.
	From string `json:"from"`
	// Down are the brokers of the promoted site that did not answer.
	Down []protocol.BrokerID `json:"down,omitempty"`
	// Excluded are the partitions that were not being archived, and may have lost earlier changes too.
	Excluded []string `json:"excluded,omitempty"`
}

type promoter struct {
	Options
	Result
	a       *archive.Archive
	head    Head
	site    Site
	request Request
	target  target // of a forced promotion
}

// Promote runs the preflight, and returns once the site's timeline is in the archive. [AwaitServing] waits for its brokers.
func Promote(ctx context.Context, a *archive.Archive, o Options) (*Result, error) {
	switch {
	case !protocol.ValidName(o.Site) || o.Site[0] == '.':
		return nil, fmt.Errorf("%q is not the name of a site", o.Site)
	case !o.At.IsZero() && !o.Force:
		return nil, errors.New("returning to an earlier time loses data, so it requires --force")
	case o.At.IsZero() && o.ReviveRevokedRights:
		return nil, errors.New("--revive-revoked-rights requires --at")
	case o.At.After(time.Now()):
		return nil, fmt.Errorf("%s is in the future", o.At.UTC().Format(time.RFC3339))
	}
	p := &promoter{Options: o, a: a, head: Head{Archive: a}}
	if err := retry(ctx, func() error { return p.prepare(ctx) }); err != nil {
		return nil, err
	}
	defer p.withdraw(ctx)
	seen, archivedBy := p.head.Cut.Seq, time.Now().Add(MaxLag)
	err := p.approve(ctx)
	switch {
	case err != nil || o.DryRun:
	case o.Force:
		err = p.force(ctx, seen, archivedBy)
	default:
		err = p.planned(ctx)
	}
	if err != nil {
		return nil, err
	}
	return &p.Result, nil
}

// approve runs the preflight, and presents its plan. If a person took time to answer, it checks everything again.
func (p *promoter) approve(ctx context.Context) error {
	plan, err := p.preflight(ctx)
	if err == nil && p.OnPlan != nil {
		asked := time.Now()
		if err := p.OnPlan(plan); err != nil {
			return err
		}
		if !p.DryRun && time.Since(asked) > staleAfter {
			p.withdraw(ctx)
			p.request.ID = rand.Text() // A standby answers each request only once.
			_, err = p.preflight(ctx)
		}
	}
	if err != nil {
		return fmt.Errorf("nothing was changed: %w", err)
	}
	return nil
}

// finalError ends [retry] at once.
type finalError struct{ error }

func (e finalError) Unwrap() error { return e.error }

func isFinal(err error) bool {
	return errors.As(err, &finalError{}) || archive.IsDamage(err) ||
		errors.Is(err, archive.ErrKey) || errors.Is(err, archive.ErrEmpty) || errors.Is(err, archive.ErrPruned) ||
		errors.As(err, new(*archive.MomentError))
}

// retry repeats a step until it succeeds, fails permanently, or has been failing for too long.
func retry(ctx context.Context, step func() error) error { return retryFor(ctx, patience, step) }

func retryFor(ctx context.Context, patience time.Duration, step func() error) error {
	err := step()
	for began := time.Now(); err != nil && !isFinal(err) && time.Since(began) < patience; err = step() {
		if !wait.For(ctx, poll) {
			return fmt.Errorf("%w: %w", err, ctx.Err())
		}
	}
	return err
}

func (p *promoter) progress(format string, args ...any) {
	if p.OnProgress != nil {
		p.OnProgress(fmt.Sprintf(format, args...))
	}
}

func (p *promoter) prepare(ctx context.Context) (err error) {
	if err := p.head.Refresh(ctx); err != nil {
		return err
	}
	p.From = p.head.Timeline.Site
	p.request = Request{ID: rand.Text(), From: p.head.Timeline.ID, Site: p.Site, Force: p.Force, IgnoreClients: p.IgnoreClients}
	if p.From == p.Site && p.At.IsZero() && p.Survivors == nil {
		return finalError{fmt.Errorf("site %s %w", p.Site, ErrActive)}
	}
	for began := time.Now(); ; {
		if p.site, err = ReadSite(ctx, p.a, p.Site); err != nil || len(p.site.Reports) > 0 {
			return err
		}
		if time.Since(began) > firstReport || !wait.For(ctx, poll) {
			return finalError{fmt.Errorf("no broker of site %s has reported to this archive: `trunkline archive status` lists the sites", p.Site)}
		}
	}
}

func (p *promoter) announce(ctx context.Context) error {
	p.request.ExpiresMs = time.Now().Add(requestLifetime).UnixMilli()
	return retry(ctx, func() error { return p.a.PutDocument(ctx, requestName, p.request) })
}

// withdraw deletes the request, and reports whether it is gone. Otherwise it expires.
func (p *promoter) withdraw(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 2*time.Second)
	defer cancel()
	r, err := ReadRequest(ctx, p.a)
	return err == nil && (r.ID != p.request.ID || p.a.DeleteDocument(ctx, requestName) == nil)
}

// refresh reads the latest cut, and sets Timeline if the promotion has taken effect.
func (p *promoter) refresh(ctx context.Context) error {
	if err := p.head.Refresh(ctx); err != nil {
		return err
	}
	switch t := p.head.Timeline; {
	case t.ID == p.request.ID:
		p.Timeline = t
	case slices.Contains(t.Fences, p.request.ID):
		return finalError{fmt.Errorf("the promotion took effect, but a later one has made site %s active", t.Site)}
	case t.ID != p.request.From:
		return finalError{fmt.Errorf("%w, and has made site %s active", ErrLost, t.Site)}
	}
	return nil
}

// noticeDelay returns how much longer than usual the active site may take to notice the promotion.
func (p *promoter) noticeDelay() time.Duration {
	if time.Since(p.head.Cut.Time()) < IdleAfter-time.Minute { // The margin is for clocks that differ.
		return 0
	}
	return IdlePoll
}

func (p *promoter) planned(ctx context.Context) error {
	p.progress("asking site %s to hand over to site %s", p.From, p.Site)
	err := p.announce(ctx)
	if err == nil {
		err = retryFor(ctx, patience+p.noticeDelay(), func() error { return p.checkBegun(ctx) })
	}
	if err != nil && !isFinal(err) && p.withdraw(ctx) {
		// A standby takes over only if it finds the request after the switch has begun.
		if answer, unread := ReadAnswer(ctx, p.a); unread == nil && (answer.ID != p.request.ID || answer.Waiting != "") {
			return fmt.Errorf("nothing was changed: %w", err)
		}
	}
	if err == nil {
		p.progress("site %s is archiving its last changes, and clients pause", p.From)
		err = retry(ctx, func() error { return p.checkSwitched(ctx) })
	}
	if err != nil && !isFinal(err) {
		return fmt.Errorf("%w; %w", err, ErrUnknown)
	}
	return err
}

func (p *promoter) checkBegun(ctx context.Context) error {
	if err := p.refresh(ctx); err != nil || p.Timeline != nil {
		return err
	}
	switch answer, err := ReadAnswer(ctx, p.a); {
	case err != nil:
		return err
	case answer.ID != p.request.ID:
		return fmt.Errorf("site %s does not answer; if it is lost, use --force", p.From)
	case answer.Waiting != "":
		return errors.New(answer.Waiting)
	}
	return nil
}

func (p *promoter) checkSwitched(ctx context.Context) error {
	if err := p.refresh(ctx); err != nil || p.Timeline != nil {
		return err
	}
	answer, err := ReadAnswer(ctx, p.a)
	if answer.ID == p.request.ID && answer.Failed != "" {
		return finalError{fmt.Errorf("site %s stays active and has lost nothing: %s", p.From, answer.Failed)}
	}
	return cmp.Or(err, fmt.Errorf("site %s has not taken over yet", p.Site))
}

// AwaitServing returns once a majority of a timeline's members serve. Meanwhile, it says what it is waiting for.
func AwaitServing(ctx context.Context, a *archive.Archive, t *archive.Timeline, onProgress func(string)) error {
	head := Head{Archive: a}
	for told := time.Now(); ; {
		site, err := ReadSite(ctx, a, t.Site)
		serving := 0
		for _, m := range t.Members {
			if r := site.Report(m.Broker); r.Serves == t.ID {
				serving++
			} else if err == nil && r.Problem != "" {
				err = fmt.Errorf("broker %d: %s", m.Broker, r.Problem)
			}
		}
		if serving > len(t.Members)/2 {
			return nil
		}
		if time.Since(told) >= 5*time.Second {
			if head.Refresh(ctx) == nil && head.Timeline.ID != t.ID {
				return fmt.Errorf("a later promotion has made site %s active", head.Timeline.Site)
			}
			told = time.Now()
			onProgress(cmp.Or(err, fmt.Errorf("%d of %d brokers serve", serving, len(t.Members))).Error())
		}
		if !wait.For(ctx, 2*poll) {
			return ctx.Err()
		}
	}
}
