package planner

import (
	"cmp"
	"context"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/trunkline/trunkline/broker/internal/cluster/meta"
	"github.com/trunkline/trunkline/internal/failpoint"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
)

const (
	// lookEvery is the default of Config.Every.
	lookEvery = 500 * time.Millisecond
	// A plan looks at every partition. One that finds nothing to do is followed by a rest of so many times its duration.
	restAfterChange   = 20
	restWithoutChange = 200
	maxRest           = time.Minute
	minCostlyPlan     = 5 * time.Millisecond
	// askTimeout bounds one request to the metadata. What it asked for may still happen; the next plan sees.
	askTimeout = 5 * time.Second
)

// Meta is the part of meta.Service that a planner uses.
type Meta interface {
	Image() *meta.Image
	BeginMove(ctx context.Context, m meta.MoveSpec) (id uint64, err error)
	UndoMove(ctx context.Context, move uint64) error
	RetireBroker(ctx context.Context, b protocol.BrokerID) error
	PreferLeader(ctx context.Context, tp protocol.TopicPartition, b protocol.BrokerID) error
}

// Config describes a Planner. CanServe, Starved, Full, HasMetadata, Every, Log and Registerer are optional.
type Config struct {
	Meta        Meta
	Leads       func() bool                           // this broker leads the metadata shard
	DeadFor     func(protocol.BrokerID) time.Duration // see Facts
	CanServe    func(protocol.BrokerID) bool          // see Facts
	Starved     func(protocol.BrokerID) bool          // see Facts
	Full        func(protocol.BrokerID) bool          // see Facts
	HasMetadata func(protocol.BrokerID) bool          // see Facts
	Limits      Limits
	Every       time.Duration // between two plans; default 500 ms
	Log         *slog.Logger
	// Registerer: nil means no metrics.
	Registerer prometheus.Registerer
}

// Planner asks for what Plan says while this broker leads the metadata shard.
type Planner struct {
	cfg      Config
	metrics  *metrics
	gone     *downtimes
	failures *failedMoves
	calm     atomic.Pointer[time.Time] // since when no broker is awaited, nil: one is; set by Run

	zoneProblem string    // see warnAboutLeaderZone; belongs to Run
	empty       emptyPlan // belongs to Run
}

// New returns a planner that does nothing until Run.
func New(cfg Config) *Planner {
	if cfg.Every <= 0 {
		cfg.Every = lookEvery
	}
	cfg.Log = cmp.Or(cfg.Log, slog.New(slog.DiscardHandler))
	return &Planner{cfg: cfg, metrics: newMetrics(cfg.Registerer), gone: newDowntimes(cfg.Limits), failures: newFailedMoves(cfg.Limits)}
}

// Run plans until ctx ends.
func (p *Planner) Run(ctx context.Context) {
	for wait.For(ctx, wait.Aligned(p.cfg.Every)) {
		p.planOnce(ctx, time.Now())
	}
}

// emptyPlan describes the last plan, if that had nothing to do and no move was under way.
type emptyPlan struct {
	version uint64
	calm    bool
	at      time.Time
	took    time.Duration
}

// holds reports whether another plan is not worth its cost yet.
func (e emptyPlan) holds(im *meta.Image, calm bool, now time.Time) bool {
	rest := restAfterChange
	if e.version == im.Version && e.calm && calm {
		rest = restWithoutChange
	}
	return e.took >= minCostlyPlan && now.Sub(e.at) < min(time.Duration(rest)*e.took, maxRest)
}

// planOnce asks for one plan. A plan is made of one image, and what it asks for names what it expects there: of two leaders that plan at the
// same time only one is heard.
func (p *Planner) planOnce(ctx context.Context, now time.Time) {
	im := p.cfg.Meta.Image()
	p.gone.observe(now, im.Brokers(), p.cfg.DeadFor)
	facts := p.facts(now)
	p.failures.observe(now, im, func(b protocol.BrokerID) bool {
		known, _ := im.Broker(b)
		return known.State == meta.Active && facts.DeadFor(b) == 0
	}, facts.Full)
	if !p.cfg.Leads() || awaited(im, facts, p.cfg.Limits) != 0 {
		p.calm.Store(nil)
	} else {
		p.calm.CompareAndSwap(nil, &now)
	}
	if !p.cfg.Leads() {
		return
	}
	if since := p.calm.Load(); since != nil {
		facts.Calm = now.Sub(*since)
	}
	if facts.Calm >= p.cfg.Limits.CalmAfter { // The brokers of a new cluster have registered by then.
		p.warnAboutLeaderZone(im)
	}
	calm := facts.Calm >= p.cfg.Limits.CalmAfter
	if p.empty.holds(im, calm, now) {
		return
	}
	begun := time.Now()
	actions := Plan(im, facts, p.cfg.Limits)
	p.empty = emptyPlan{}
	if len(actions) == 0 && len(im.Moves()) == 0 {
		p.empty = emptyPlan{im.Version, calm, now, time.Since(begun)}
	}
	for _, a := range actions {
		failpoint.Step("beforePlanStep", a.Kind.String())
		if err := p.submit(ctx, im, a); err != nil {
			p.metrics.refused.Inc()
			p.cfg.Log.Warn("plan was not accepted", "action", a.Kind.String(), "shard", a.Shard, "reason", a.Reason, "err", err)
			return // the image is not what the plan was made of
		}
		failpoint.Step("afterPlanStep", a.Kind.String())
		p.metrics.asked.WithLabelValues(a.Kind.String()).Inc()
		p.cfg.Log.Info("planned", "action", a.Kind.String(), "topic", a.Topic, "partition", a.TP.Partition, "shard", a.Shard,
			"add", uint64(a.Add), "remove", uint64(a.Remove), "member", uint64(a.Broker), "reason", a.Reason)
	}
}

// facts returns what is known at now. Who has been gone for so long that its replicas are made anew gets none until it has settled.
func (p *Planner) facts(now time.Time) Facts {
	settled := func(b protocol.BrokerID) bool { return p.gone.length(b, now) < p.cfg.Limits.RepairAfter }
	return Facts{
		DeadFor: func(b protocol.BrokerID) time.Duration {
			dead := p.cfg.DeadFor(b)
			if dead <= unheard {
				return dead
			}
			return max(dead, p.gone.length(b, now))
		},
		CanServe: func(b protocol.BrokerID) bool {
			return (p.cfg.CanServe == nil || p.cfg.CanServe(b)) && settled(b)
		},
		Starved:      func(b protocol.BrokerID) bool { return p.cfg.Starved != nil && p.cfg.Starved(b) && settled(b) },
		Full:         p.cfg.Full,
		HasMetadata:  p.cfg.HasMetadata,
		FailedBefore: p.failures.failedBefore,
	}
}

func (p *Planner) submit(ctx context.Context, im *meta.Image, a Action) error {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	switch a.Kind {
	case Begin:
		x, _ := im.Placement(a.TP)
		id, err := p.cfg.Meta.BeginMove(ctx, meta.MoveSpec{TP: a.TP, Add: a.Add, Remove: a.Remove, Brokers: x.Brokers(), Pinned: x.Pinned, Target: x.Target()})
		if err == nil && a.Add != 0 && x.Reassignment == nil {
			p.failures.begin(id, a)
		}
		return err
	case Undo:
		return p.cfg.Meta.UndoMove(ctx, a.Move)
	case Retire:
		return p.cfg.Meta.RetireBroker(ctx, a.Broker)
	default:
		return p.cfg.Meta.PreferLeader(ctx, a.TP, a.Broker)
	}
}
