package archiver

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/trunkline/trunkline/broker/internal/cluster/meta"
	"github.com/trunkline/trunkline/internal/archive"
	"github.com/trunkline/trunkline/internal/wait"
)

const (
	// checkEvery is how often an idle coordinator looks for the cuts of others.
	checkEvery = 5 * time.Second
	// renewals is how often a lease is renewed within its duration.
	renewals = 6
	// maxPruneEvery bounds the pause between prunings, which is also the grace of a restore whose cut has expired.
	maxPruneEvery = 30 * time.Minute
)

var errForeign = errors.New("the archive belongs to another cluster")

// load makes sure that c.state is the latest state, and that this cluster may continue it.
func (c *coordinator) load(ctx context.Context) error {
	if time.Since(c.checked) < checkEvery {
		return nil
	}
	head, err := c.cfg.Archive.Head(ctx)
	if err != nil && !errors.Is(err, archive.ErrEmpty) {
		return err
	}
	if c.state == nil || head != c.state.Cut.Seq {
		c.claimed = c.claimed && !c.outdated() // The original may have returned.
		s, err := c.read(ctx, head)
		if errors.Is(err, errForeign) {
			c.setState(nil)
		}
		if errors.Is(err, archive.ErrVanished) { // Their uploads may have vanished too.
			c.discardDrafts(func(*draft) bool { return true })
		}
		if err != nil {
			return beyondRepair(err)
		}
		if c.state != nil && head < c.state.Cut.Seq {
			c.metrics.errors.Inc()
			c.cfg.Log.Error("the store has lost cuts, so the cluster uploads what is missing", "had", c.state.Cut.Seq, "has", head)
		}
		confirmedMs, err := c.cfg.Archive.CompleteUntil(ctx, s.Cut)
		if err != nil {
			return err
		}
		c.setState(s)
		c.lastChange, c.confirmedMs = head, confirmedMs
		c.markComplete(time.UnixMilli(confirmedMs))
	}
	c.checked = time.Now()
	if c.renewed.IsZero() { // the lease of the previous coordinator is running out
		return c.maintain(ctx)
	}
	return nil
}

func (c *coordinator) read(ctx context.Context, head uint64) (s *archive.State, err error) {
	s = &archive.State{Cut: &archive.Cut{}}
	if head > 0 {
		if s.Cut, err = c.cfg.Archive.Cut(ctx, head); err != nil {
			return nil, err
		}
		if s.Timeline, err = c.cfg.Archive.TimelineOf(ctx, s.Cut); err != nil {
			return nil, err
		}
	}
	if err := c.checkTimeline(ctx, s); err != nil {
		return nil, err
	}
	if head == 0 && c.locationWasUsed(ctx) {
		if err := c.cfg.Archive.CheckRecreation(ctx); err != nil {
			return nil, err
		}
	}
	if err := c.checkOriginal(ctx, s); err != nil {
		return nil, err
	}
	if !c.owned {
		if err := c.cfg.Archive.Probe(ctx); err != nil {
			return nil, err
		}
		c.owned = true
	}
	if head == 0 {
		return s, nil
	}
	whole, err := c.cfg.Archive.State(ctx, head)
	if archive.IsDamage(err) {
		c.metrics.errors.Inc()
		c.cfg.Log.Error("the store has lost a recent cut, so the cluster uploads everything again", "error", err)
		s.Partial = true
		return s, nil
	}
	return whole, err
}

// locationWasUsed asks the other brokers too, because this one may have joined or returned since the store vanished.
func (c *coordinator) locationWasUsed(ctx context.Context) bool {
	hadCuts := c.state != nil && c.state.Cut.Seq > 0
	return hadCuts || slices.ContainsFunc(c.poll(ctx, c.cfg.Meta.Image()), func(p *peer) bool { return p.Used })
}

// checkTimeline enforces Inv2.
func (c *coordinator) checkTimeline(ctx context.Context, s *archive.State) error {
	ctx, cancel := context.WithTimeout(ctx, flushLimit)
	defer cancel()
	if err := c.cfg.Meta.Sync(ctx); err != nil {
		return err
	}
	switch own, t := c.cfg.Meta.Image().Timeline, s.Timeline; {
	case t == nil && own.ID == "":
		return c.cfg.Meta.NameTimeline(ctx, rand.Text(), c.cfg.Site)
	case t == nil || t.ID == own.ID && s.Cut.Generation <= own.Generation:
		return nil
	case t.ID == own.ID || c.owned && t.Cluster == c.cfg.Cluster && t.Number > own.Number && t.Parent > 0:
		if c.cfg.OnFenced != nil {
			c.cfg.OnFenced(t)
		}
		return fmt.Errorf("%w, which has replaced this one at site %q", errForeign, t.Site)
	default:
		return fmt.Errorf("%w, named %q, which began to write it at site %q on %s", errForeign, t.Cluster, t.Site,
			time.UnixMilli(t.TimeMs).UTC().Format(time.RFC3339))
	}
}

// setState adopts a state that was read, and keeps the drafts that still continue it.
func (c *coordinator) setState(s *archive.State) {
	old := c.state
	c.discardDrafts(func(d *draft) bool {
		if s == nil || s.Cut.Seq != old.Cut.Seq+1 || !s.Cut.Protects(d.begun) {
			return true
		}
		was, is := old.Groups[d.Shard], s.Groups[d.Shard]
		if (was.Base == nil) != (is.Base == nil) || is.Base != nil && *was.Base != *is.Base {
			return true
		}
		if was.Position != is.Position && !d.broken {
			d.restart(is)
		}
		return was.Position != is.Position && d.job == nil
	})
	if c.state, c.dirty = s, true; s != nil && s.Cut.Seq == 0 {
		s = nil
	}
	c.board.setState(s)
}

func (c *coordinator) firstTimeline(im *meta.Image, timeMs int64) *archive.Timeline {
	t := &archive.Timeline{
		Cluster: c.cfg.Cluster, ID: im.Timeline.ID, Number: im.Timeline.Number, Site: c.cfg.Site, TimeMs: timeMs, Generation: im.Timeline.Generation,
		Fences: c.cfg.Fences(),
	}
	for _, b := range im.Brokers() {
		t.Members = append(t.Members, archive.Member{Broker: b.ID, DirID: b.DirID.String(), Listen: b.Listen, Raft: b.RaftAddr, Admin: b.Admin, Zone: b.Zone})
	}
	return t
}

// obligations returns the lease and the Oldest of the next cut.
func (c *coordinator) obligations() (lease time.Duration, horizon uint64) {
	b := c.board
	b.mu.Lock()
	defer b.mu.Unlock()
	if lease = c.cfg.Lease; time.Since(b.wantedAt) < b.wantedLease {
		lease = cmp.Or(lease, b.wantedLease)
	}
	return cmp.Or(lease, c.leaseForStandbys()), min(b.horizon, c.state.Cut.Seq)
}

func (c *coordinator) publish(ctx context.Context, cut archive.Cut) error {
	lease, horizon := c.obligations()
	cut.LeaseMs, cut.Oldest = lease.Milliseconds(), horizon
	cut.Reserved = c.keepsReservations(&cut)
	for _, d := range c.drafts {
		cut.Uploading = min(cmp.Or(cut.Uploading, d.begun+1), d.begun+1)
	}
	prev, begun := c.state, time.Now()
	if prev.Cut.Seq == 0 {
		prev = nil
	}
	s, err := c.cfg.Archive.Append(ctx, prev, cut)
	if err != nil {
		if c.checked = (time.Time{}); !errors.Is(err, archive.ErrConflict) && !errors.As(err, new(*archive.ObjectError)) {
			c.discardDrafts(func(*draft) bool { return true }) // the archive would refuse them again
		}
		return beyondRepair(err)
	}
	c.metrics.cuts.Inc()
	// The objects of a change can be pruned only once the first full cut after it is the oldest.
	if s.Cut.FullSeq == s.Cut.Seq && c.lastChange > c.state.Cut.FullSeq {
		c.lastChange = s.Cut.Seq
	}
	c.state, c.checked, c.dirty = s, time.Now(), true
	c.board.setState(s)
	c.grantLease(begun, lease)
	c.coverReservations(&cut, begun)
	return nil
}

func (c *coordinator) grantLease(from time.Time, lease time.Duration) {
	if lease > 0 {
		c.renewed = from
		c.board.with(func() { c.board.leaseEnd = from.Add(lease) })
	}
}

// maintain publishes a cut without changes if the lease, the retention or its age needs one. None may depend on the success
// of rounds: one unavailable partition would stop the cluster, and a full store would stay full.
func (c *coordinator) maintain(ctx context.Context) error {
	lease, horizon := c.obligations()
	last, now := c.state.Cut, time.Now()
	renew := lease > 0 && now.Sub(c.renewed) >= lease/renewals || c.mustRelease(lease)
	expire := min(horizon, c.lastChange) > last.Oldest // the expiry of an empty cut must not cause another
	refresh := last.Seq > 0 && !c.state.Partial && c.completeUntil()-last.TimeMs >= refreshEvery.Milliseconds()
	mayWrite, due := !c.checked.IsZero() && !c.outdated() && !now.Before(c.comparingTill), renew || expire || refresh
	if !mayWrite || !due {
		return nil
	}
	if last.Seq > 0 {
		empty := archive.Cut{TimeMs: c.completeUntil(), Brokers: last.Brokers, Level: last.Level, SealedFor: last.SealedFor, Asleep: last.Asleep}
		if refresh {
			empty.FullSeq = last.Seq + 1
		}
		return c.publish(ctx, empty)
	}
	if _, err := c.cfg.Archive.Head(ctx); !errors.Is(err, archive.ErrEmpty) {
		c.checked = time.Time{}
		return cmp.Or(err, archive.ErrConflict)
	}
	c.grantLease(now, lease) // no site can be promoted from an empty archive
	return nil
}

// whileMaintaining runs f, which must not touch the coordinator's state, and cancels it if the round cannot succeed.
func (c *coordinator) whileMaintaining(ctx context.Context, f func(context.Context)) (err error) {
	ctx, cancel := context.WithCancel(ctx)
	done := make(chan struct{})
	go func() { defer close(done); f(ctx) }()
	defer func() { cancel(); <-done }()
	for err == nil {
		select {
		case <-done:
			return nil
		case <-time.After(roundEvery / 2):
			if !c.leads() {
				return errDeposed
			}
			err = c.maintain(ctx)
		}
	}
	return err
}

// horizon returns the Cut.Oldest that the retention allows.
func (c *coordinator) horizon(ctx context.Context, latest *archive.Cut) (uint64, error) {
	var completeMs int64
	c.board.with(func() { completeMs = max(c.board.complete.UntilMs, latest.TimeMs) })
	expiry, err := c.cfg.Archive.Expiry(ctx, min(completeMs, c.cfg.Now().UnixMilli(), c.cfg.Steady().UnixMilli()), c.cfg.Retention)
	if err != nil {
		return 0, err
	}
	return c.cfg.Archive.Horizon(ctx, latest, expiry)
}

// prune advances the horizon, and deletes what has been behind the published one for a whole period. It then audits the
// rest. It shares only the board with the rounds, so neither delays the other.
func (c *coordinator) prune(ctx context.Context) {
	b, every := c.board, min(max(c.cfg.Retention/8, roundEvery), maxPruneEvery)
	for published, pruned := uint64(0), uint64(1); wait.For(ctx, every); {
		var s *archive.State
		if b.with(func() { s = b.state }); s == nil || s.Cut.Oldest < published {
			published, pruned = 0, 1
			continue
		}
		var pruneErr error
		if published > pruned {
			if pruneErr = c.pruneIfPermitted(ctx, published); pruneErr == nil {
				pruned = published
			}
		}
		published = s.Cut.Oldest
		horizon, err := c.horizon(ctx, s.Cut)
		if err = cmp.Or(pruneErr, err); err != nil && ctx.Err() == nil {
			c.metrics.errors.Inc()
			c.cfg.Log.Warn("pruning the archive failed", "archive", c.cfg.Location, "error", err)
			err = fmt.Errorf("pruning: %w", err)
		}
		b.with(func() { b.horizon = horizon })
		err = cmp.Or(c.audit(ctx, every), err)
		b.with(func() { b.pruneErr = err })
	}
}
