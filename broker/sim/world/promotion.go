package world

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/trunkline/trunkline/broker/sim/model"
	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/archive"
	"github.com/trunkline/trunkline/internal/archive/promotion"
	"github.com/trunkline/trunkline/internal/simnet"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/internal/xslices"
)

const (
	// sitePoll is how often the world looks at the brokers during a promotion.
	sitePoll = 20 * time.Millisecond
	// promotionPatience outlasts all faults, and a request that the operator could not withdraw.
	promotionPatience = 3 * time.Minute
)

// promoter is the operator during a promotion.
type promoter struct {
	*call
	*model.Promotion
	old     []*node
	head    uint64        // the archive's latest cut at the beginning
	lastRan time.Duration // when a broker of the old site last ran as a member; the world's mutex guards it
}

// within waits for a condition for up to promotionPatience.
func within(condition func() bool) bool {
	for began := time.Now(); !condition(); time.Sleep(sitePoll) {
		if time.Since(began) > promotionPatience {
			return false
		}
	}
	return true
}

// withPromoter calls f after the previous promotion and all changes of members have ended.
func (c *call) withPromoter(f func(*promoter) error) error {
	if len(c.sites) < 2 && c.Verb != "rewind" || !within(func() bool {
		return locked(c.world, func() bool { busy := c.promoting; c.promoting = true; return !busy })
	}) {
		return errNothingToDo
	}
	defer c.update(func() { c.promoting = false })
	if !within(func() bool { return c.memberChanges.Load() == 0 }) {
		return errNothingToDo
	}
	head, err := c.archiveIn(&c.store).Head(c.ctx)
	if err != nil {
		return err
	}
	p := &promoter{call: c, old: c.liveNodes(), head: head, Promotion: &model.Promotion{Span: c.open(), Forced: c.Verb != "switch-over"}}
	outage := model.Event{Kind: model.Fault}
	if !p.Forced {
		outage.Target = model.Switchover
	}
	p.Outage = c.begin(outage)
	defer c.update(func() { p.To, p.Outage.To = min(p.To, c.now()), min(p.Outage.To, c.now()) })
	c.update(func() { c.history.Promotions = append(c.history.Promotions, p.Promotion) })
	for _, n := range p.old {
		c.gather(n.process.Load())
		defer c.end(c.begin(model.Event{Kind: model.Stopped, Target: n.endpoint(mqttPort)}), 0)
	}
	ctx, cancel := context.WithCancel(c.ctx)
	defer cancel()
	c.running.Go(func() { wait.Every(ctx, sitePoll, p.watchOld) })
	return f(p)
}

// rewound reports whether a broker has left the old timeline of a site that returns to an earlier time.
func (p *promoter) rewound(n *node) bool { return p.Verb == "rewind" && n.followed.Load() > p.head }

func (p *promoter) watchOld() {
	old := slices.DeleteFunc(slices.Clone(p.old), p.rewound)
	if slices.ContainsFunc(old, func(n *node) bool { return n.runsAs(false) }) {
		p.update(func() { p.lastRan = p.now() + sitePoll })
	}
	if slices.ContainsFunc(old, p.serves) {
		p.update(func() { p.OldServed = p.now() })
	}
}

// command runs `trunkline archive promote`. In a race, two operators have both read the archive before either writes.
func (p *promoter) command(at time.Time) error {
	standbys := p.standbys()
	if p.Verb == "rewind" {
		standbys = []*site{p.activeSite()}
	}
	rivals := []*site{standbys[0]}
	if p.Has("race") {
		rivals = append(rivals, standbys[len(standbys)-1])
	}
	errs, prepared := make([]error, len(rivals)), make([]chan struct{}, len(rivals))
	for i := range prepared {
		prepared[i] = make(chan struct{})
	}
	var all sync.WaitGroup
	for i, s := range rivals {
		all.Go(func() {
			arrive := sync.OnceFunc(func() { close(prepared[i]) })
			defer arrive()
			store := p.storeOf(&p.store, nil, nil, func(string) { arrive(); <-prepared[len(rivals)-1-i] })
			trace := func(line string) { p.tracef("    promoting %s: %s", s.name, line) }
			_, errs[i] = promotion.Promote(p.ctx, p.archiveIn(store), promotion.Options{Site: s.name, Force: p.Forced, At: at, OnProgress: trace})
			if trace(fmt.Sprint("the result is ", errs[i])); errs[i] == nil {
				p.update(func() { p.Won = append(p.Won, s.name) })
			}
		})
	}
	all.Wait()
	return errors.Join(errs...)
}

func (p *promoter) tookEffect() bool { return len(p.timelinesAfter(p.head)) > 0 }

// follow moves the load balancer to the archive's active site, and waits until the old site is a standby.
func (p *promoter) follow() error {
	timelines := p.timelinesAfter(p.head)
	next := p.sites[slices.IndexFunc(p.sites, func(s *site) bool { return s.name == timelines[len(timelines)-1].Site })]
	members := len(timelines[0].Members)
	p.update(func() {
		p.Active = xslices.Map(timelines, func(t *archive.Timeline) string { return t.Site })
		p.site.standby, next.standby, p.site = true, false, next
		p.history.ShrunkTo = min(cmp.Or(p.history.ShrunkTo, members), members)
	})
	serves := func(n *node) bool { return n.ready() && (p.Verb != "rewind" || p.rewound(n)) }
	if !within(func() bool { return xslices.Count(p.liveNodes(), serves) > members/2 }) {
		return fmt.Errorf("%w: site %s does not serve", errWrong, next.name)
	}
	p.tracef("site %s serves", next.name)
	p.update(func() { p.To = p.now() })
	for _, n := range p.old {
		if !within(func() bool { return n.runsAs(true) || p.rewound(n) }) {
			return fmt.Errorf("%w: broker %d of the old site does not become a standby", errWrong, n.id)
		}
	}
	p.end(p.Outage, 0)
	return p.promoteAgain()
}

// switchOver is a planned switch to the next site. Faults may make it fail, and the old site must then carry on.
func (c *call) switchOver() error {
	return c.withPromoter(func(p *promoter) error {
		err := p.command(time.Time{})
		if p.tookEffect() || errors.Is(err, promotion.ErrUnknown) && within(p.tookEffect) {
			return p.follow()
		}
		if time.Sleep(2 * lateWrite); p.tookEffect() {
			return errors.Join(fmt.Errorf("%w: the sites have switched after this result: %w", errWrong, err), p.follow())
		}
		return err
	})
}

// failOver strikes the active site, and repeats a forced promotion until it has taken effect. The step rewind
// promotes the active site itself, to an earlier time.
func (c *call) failOver() error {
	return c.withPromoter(func(p *promoter) error {
		r := c.newRestore(p.From)
		r.Began, r.Fenced, r.Archived = p.From, model.Never, c.archivedUntil(&c.store)
		c.update(func() { c.history.Restores = append(c.history.Restores, r) })
		healed := p.strike(r)
		for !p.tookEffect() {
			err := p.command(c.namedTime(r))
			if !p.tookEffect() {
				time.Sleep(lateWrite)
			}
			if nearest, refused := c.nearestMoment(err); refused && !p.tookEffect() && c.now() <= p.From+promotionPatience {
				c.update(func() { r.Target = nearest })
			} else if errors.Is(err, archive.ErrPruned) && !p.tookEffect() {
				c.update(func() { r.Target = c.now() })
			} else if c.now() > p.From+promotionPatience {
				c.update(func() { r.Fenced = c.now() })
				return fmt.Errorf("%w: no promotion succeeds: %w", errWrong, err)
			}
		}
		t := c.timelinesAfter(p.head)[0]
		outdated := c.outdatedAt(c.archiveIn(&c.store), t.Parent, model.Never)
		c.update(func() {
			r.Cut, r.Began, r.Outdated = c.timeOf(t.ParentTimeMs), max(p.From, c.timeOf(t.TimeMs)), outdated
		})
		err := p.follow()
		<-healed
		time.Sleep(sitePoll)
		c.update(func() { r.Fenced, p.Outage.To = p.lastRan, c.now() })
		c.tracef("the state of %v continues from %v, and the old site ran until %v", r.Cut, r.Began, r.Fenced)
		if err != nil {
			return err
		}
		c.tryLeavers(c.activeSite(), r)
		if t.PausesRetention {
			err = c.lift(c.resumeRetention)
		}
		return errors.Join(err, c.liftAgain(r.Cut), c.readRestored(c.operator, r))
	})
}

// resumeRetention repeats the request through all faults, because the model expects retention to work.
func (c *call) resumeRetention() (err error) {
	within(func() bool {
		ctx, cancel := context.WithTimeout(c.ctx, 10*time.Second)
		defer cancel()
		if err = c.operator.Admin().ResumeRetention(ctx); errors.Is(err, client.ErrUnsupported) {
			err = nil // Nothing is paused below level 10.
		}
		return err == nil || c.ctx.Err() != nil
	})
	return err
}

// strike does to the old site what the step says, for the step's time.
func (p *promoter) strike(r *model.Restore) (healed <-chan struct{}) {
	how, lasts, old := p.Text("old"), p.Duration("for"), p.activeSite()
	var heals []func()
	switch how {
	case "alive", "":
		lasts = 0
	case "dead":
		for _, n := range p.old {
			heals = append(heals, p.links.unplug(n.addr))
			p.keepOff(n, lasts)
			p.kill(n, n.process.Load(), losePower(len(p.plan)+n.id))
		}
	case "cut-off":
		heals = append(heals, p.links.add(func(from, to netip.AddrPort) simnet.Link {
			return simnet.Link{Down: old.has(from.Addr()) != old.has(to.Addr())}
		}))
		fallthrough
	default:
		heals = append(heals, p.addStoreFault(&storeFault{"hangs", func(n *node) bool { return n != nil && n.site == old }}))
	}
	p.update(func() {
		if p.lastRan, p.OldCutOff = p.now(), p.now()+lasts; how == "dead" || how == "cut-off" {
			r.Unreachable = model.Span{From: p.now(), To: p.OldCutOff - rounding}
		}
	})
	p.watchOld() // A broker that has survived may serve and stop before the first poll.
	done := make(chan struct{})
	time.AfterFunc(lasts, func() {
		for _, heal := range heals {
			heal()
		}
		close(done)
	})
	return done
}

func (s *site) has(a netip.Addr) bool {
	host := int(a.As4()[3])
	return !isApplication(a) && host > s.base && host < s.base+hostsPerSite
}
