package archiver

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/trunkline/trunkline/broker/internal/cluster/meta"
	"github.com/trunkline/trunkline/broker/internal/raft/raftnode"
	"github.com/trunkline/trunkline/internal/archive"
	"github.com/trunkline/trunkline/internal/failpoint"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
)

const (
	// The first quickRetries failed rounds in a row are repeated after retryPause, and are not logged.
	quickRetries = 3
	retryPause   = 100 * time.Millisecond
	// minPause keeps triggers from holding the brokers all the time.
	minPause = 20 * time.Millisecond
	logEvery = time.Minute
)

var (
	errAwaitsBases = errors.New("the next cut waits for snapshots")
	errDeposed     = errors.New("this broker no longer leads the metadata")
)

// coordinator runs the rounds while this broker leads the metadata. One goroutine owns all of it but the board.
type coordinator struct {
	*Archiver
	board *board
	wg    sync.WaitGroup

	state      *archive.State // with Seq 0 if the archive is empty; nil before it is read, and if it is not ours
	checked    time.Time      // when state was last known to be the latest; zero after a failure
	renewed    time.Time      // when the last successful renewal of the lease began
	lastChange uint64         // no later cut has changed a group; cuts expire up to this one

	claimed       bool      // nobody has refused this coordinator's claim
	comparingTill time.Time // the first round after a claim has until then to find the cluster outdated, before it gets a lease
	outdatedSince time.Time // since then, all rounds have found that the archive has what the cluster lacks; otherwise zero

	roundStart  roundStart
	succeededAt time.Time // when the last round succeeded

	peers   map[protocol.BrokerID]*peer
	polled  chan polled
	expired int // grows when holds expire, and doubles their limit

	drafts    map[uint64]*draft // by shard
	repairs   map[uint64]bool   // the shards that need a base that reuses nothing
	baseSlots map[baseQueue]chan struct{}
	basesFrom time.Time // periodic bases pause until then, after a failure
	maxOffset protocol.Offset

	inTransaction map[protocol.TopicPartition]bool // unavailable partitions that no cut may leave out

	complete       completion
	confirmedMs    int64 // the part of it that the archive knows
	clock          clockReading
	steppedForward bool

	hurried bool // the current round does not wait for the interval
	dirty   bool // a ledger or the archive has changed since they were last found equal
	logged  time.Time
}

func newCoordinator(a *Archiver) *coordinator {
	return &coordinator{
		Archiver: a, board: &board{success: make(chan struct{})}, peers: map[protocol.BrokerID]*peer{}, polled: make(chan polled),
		drafts: map[uint64]*draft{}, repairs: map[uint64]bool{}, baseSlots: map[baseQueue]chan struct{}{},
		inTransaction: map[protocol.TopicPartition]bool{},
	}
}

func (c *coordinator) run(ctx context.Context) {
	ctx, cancel := context.WithCancel(ctx)
	defer c.wg.Wait()
	defer cancel()
	b := c.board
	c.Archiver.board.Store(b)
	defer c.Archiver.board.Store(nil)
	c.wg.Go(func() { c.prune(ctx) })
	c.wg.Go(func() { c.watchStandbys(ctx) })
	c.wg.Go(func() { c.refuseClaims(ctx) })
	for failures := 0; ctx.Err() == nil && c.leads(); {
		next := time.Now().Add(wait.Aligned(roundEvery))
		var awaited bool
		b.with(func() { b.begun++; awaited = b.waiting > 0 })
		c.hurried = c.urgent.Swap(false) || awaited || failures > 0 || !c.writer.Load()
		err := c.load(ctx)
		if err == nil {
			err = c.roundUnlessOutdated(ctx)
			err = cmp.Or(c.maintain(ctx), err)
		}
		if err == nil {
			err = c.confirmIdle(ctx, awaited)
		}
		if err = c.finishRound(err); err == nil || ctx.Err() != nil {
			failures = 0
		} else if failures++; failures <= quickRetries {
			next = time.Now().Add(retryPause)
		} else {
			c.failed("the archive is not advancing", err)
		}
		wait.For(ctx, minPause)
		c.sleep(ctx, time.Until(next))
	}
}

// finishRound posts the result of a round, and returns it unless it is no failure.
func (c *coordinator) finishRound(err error) error {
	b := c.board
	b.mu.Lock()
	defer b.mu.Unlock()
	if err == nil {
		c.succeededAt = time.Now()
		close(b.success)
		b.succeeded, b.success = b.begun, make(chan struct{})
	} else if errors.Is(err, errAwaitsBases) {
		err = nil
	}
	b.roundErr, b.status.MissingBases = err, 0
	for _, d := range c.drafts {
		if d.awaitsBase() {
			b.status.MissingBases++
		}
	}
	return err
}

func (c *coordinator) failed(what string, err error) {
	if c.metrics.errors.Inc(); time.Since(c.logged) >= logEvery {
		c.logged = time.Now()
		c.cfg.Log.Warn(what, "archive", c.cfg.Location, "error", err)
	}
}

// round returns nil once the archive has everything that was committed before the call.
func (c *coordinator) round(ctx context.Context) error {
	c.roundStart = roundStart{time.Now(), c.state.Cut.Seq}
	var sealedFor string
	var asleep []uint64
	if c.cfg.SealedFor != nil {
		sealedFor, asleep = c.cfg.SealedFor(ctx)
	}
	c.planRepairs()
	c.collectBases() // before the positions are taken, so that no base is ahead of them
	begun, im := c.cfg.Now(), c.cfg.Meta.Image()
	polled := c.poll(ctx, im)
	for _, p := range polled {
		c.learnCompletion(p.Complete)
	}
	stepped, sameSeal := c.watchClock(begun, im), sealedFor == c.state.Cut.SealedFor
	if !c.dirty && !stepped && sameSeal && len(polled) == len(im.Brokers()) {
		c.markComplete(begun)
		return nil
	}
	c.dirty = true
	p := c.plan(im, polled, polled)
	c.startBases(ctx, im, polled)
	switch {
	case p.blocked != nil:
		return cmp.Or(c.upload(ctx, c.endangered(p.targets), polled), p.blocked)
	case len(p.targets) == 0 && !stepped && (sameSeal || p.incomplete):
		c.dirty = p.incomplete || time.Now().Before(c.basesFrom)
		c.markComplete(begun)
		return nil
	case sameSeal && !stepped && !c.isDue(begun):
		return nil
	}
	trail := c.cfg.Meta.Machine().Trail()
	held, moment := c.hold(ctx, polled.fewest(im))
	im, err := c.imageAt(ctx, held, trail)
	if trail.Close(); err != nil {
		return err
	}
	if p = c.plan(im, held, polled); p.blocked != nil {
		return p.blocked
	}
	if err := c.upload(ctx, p.targets, polled); err != nil {
		return err
	}
	if err := c.checkTransactions(ctx, im, &p); err != nil {
		return err
	}
	cut := c.newCut(im, &p, moment)
	if !p.incomplete {
		cut.SealedFor, cut.Asleep = sealedFor, asleep
	}
	return c.publishRound(ctx, cut)
}

// isDue reports whether the changes since the latest cut have waited for long enough. Rounds do not begin exactly on time.
func (c *coordinator) isDue(now time.Time) bool {
	waited := now.Sub(time.UnixMilli(c.completeUntil()))
	everyRound := c.cfg.Interval <= roundEvery || c.state.Cut.LeaseMs > 0 // Leaders may be waiting for their reservations.
	return c.hurried || everyRound || waited.Abs() >= c.cfg.Interval-roundEvery/2
}

// target is a group that the next cut must list.
type target struct {
	group
	at        raftnode.Position
	compacted uint64
	named     bool // by Config.Exclude
	excluded  bool
}

// plan is the difference between the cluster and the latest cut.
type plan struct {
	targets       []*target
	stillExcluded []*target // as in the latest cut, so the next need not list them
	removed       []uint64
	incomplete    bool  // a group is excluded
	blocked       error // why there can be no cut now
}

// plan takes the positions from w. A group is excluded only if not even all polled brokers have a majority of it.
func (c *coordinator) plan(im *meta.Image, w, polled witnesses) (p plan) {
	exists := make(map[uint64]bool, im.Partitions+1)
	for g := range groupsOf(im) {
		exists[g.Shard] = true
		t, d := target{group: g}, c.drafts[g.Shard]
		t.named = g.topic != "" && slices.ContainsFunc(polled, func(p *peer) bool { return slices.Contains(p.Exclude, g.topic) })
		old, archived := c.state.Groups[g.Shard]
		switch {
		case w.haveMajority(g):
			t.at, t.compacted = w.highest(g)
			if d.awaitsBase() {
				p.blocked = cmp.Or(p.blocked, errAwaitsBases)
			} else if archived && !old.Excluded && t.at == raftnode.Position(old.Position) && (d == nil || d.Base == nil) {
				continue
			}
		case !polled.haveMajority(g) && (t.named || c.mayExclude(g) && (old.Excluded || c.isOffline(g, polled))):
			if t.excluded, p.incomplete = true, true; old.Excluded {
				p.stillExcluded = append(p.stillExcluded, new(t))
				continue
			}
		default:
			if p.blocked == nil || errors.Is(p.blocked, errAwaitsBases) {
				p.blocked = c.errNoMajority(g)
			}
			continue
		}
		p.targets = append(p.targets, new(t))
	}
	for shard := range c.state.Groups {
		if !exists[shard] {
			p.removed = append(p.removed, shard)
		}
	}
	slices.Sort(p.removed)
	c.discardDrafts(func(d *draft) bool { return !exists[d.Shard] })
	return p
}

func (c *coordinator) newCut(im *meta.Image, p *plan, moment time.Time) archive.Cut {
	c.maxOffset = max(c.maxOffset, im.Timeline.OffsetBase)
	cut := archive.Cut{TimeMs: moment.UnixMilli(), Removed: p.removed, Level: im.Level, MaxOffset: c.maxOffset, Generation: im.Timeline.Generation}
	for _, b := range im.Brokers() {
		cut.Brokers = append(cut.Brokers, b.ID)
	}
	for _, t := range p.targets {
		if t.excluded {
			p.incomplete = true
			c.draft(t.group).cancelBase()
			delete(c.drafts, t.Shard)
		}
		g := c.draft(t.group).Group
		if t.excluded {
			g.Excluded, g.ExcludedMs = true, cmp.Or(c.state.Groups[g.Shard].ExcludedMs, c.completeUntil())
		}
		if cut.Groups = append(cut.Groups, g); g.Base != nil && c.repairs[g.Shard] || c.state.Partial {
			cut.FullSeq = c.state.Cut.Seq + 1 // the lost object may be a recent cut
		}
	}
	if c.state.Cut.Seq == 0 {
		cut.Timeline = c.firstTimeline(im, cut.TimeMs)
	} else {
		cut.Gaps = c.gapsBefore(cut.TimeMs, im)
	}
	return cut
}

func (c *coordinator) publishRound(ctx context.Context, cut archive.Cut) error {
	failpoint.Hit("beforeCutPublish")
	if err := c.publish(ctx, cut); err != nil {
		return err
	}
	failpoint.Hit("afterCutPublish")
	c.lastChange, c.confirmedMs, c.steppedForward = c.state.Cut.Seq, 0, false
	for _, g := range cut.Groups {
		if g.Base != nil {
			delete(c.repairs, g.Shard)
		}
		if d := c.drafts[g.Shard]; d.job == nil {
			delete(c.drafts, g.Shard)
		} else {
			d.restart(c.state.Groups[g.Shard])
		}
	}
	clear(c.inTransaction)
	for _, gap := range cut.Gaps {
		c.cfg.Log.Info("the archive has a gap, whose moments cannot be restored",
			"from", time.UnixMilli(gap.FromMs), "to", time.UnixMilli(gap.ToMs))
	}
	return nil
}
