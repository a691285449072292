package broker

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/trunkline/trunkline/broker/internal/backup/archiver"
	"github.com/trunkline/trunkline/broker/internal/backup/site"
	"github.com/trunkline/trunkline/broker/internal/cluster/datadir"
	"github.com/trunkline/trunkline/broker/internal/cluster/membership"
	"github.com/trunkline/trunkline/internal/archive"
	"github.com/trunkline/trunkline/internal/archive/promotion"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
)

const (
	// roleTimeout is how long a start waits for the store. The broker then keeps the role that it had.
	roleTimeout = 2 * time.Second
	// foundingTimeout replaces it before a cluster is founded.
	foundingTimeout = 5 * time.Second
	leasePoll       = 250 * time.Millisecond
	roleRetry       = 200 * time.Millisecond
)

// errBecameStandby makes Open begin again.
var errBecameStandby = errors.New("another site has become active")

// latestTimeline asks the store until it answers or the time is up. It returns nil for an empty archive.
func (b *Broker) latestTimeline(ctx context.Context, timeout time.Duration) (*archive.Timeline, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	for {
		switch tip, err := b.archive.Tip(ctx); {
		case err == nil:
			return tip.Timeline, nil
		case errors.Is(err, archive.ErrEmpty):
			return nil, nil
		case errors.Is(err, archive.ErrKey) || archive.IsDamage(err) || !wait.For(ctx, roleRetry):
			return nil, err
		}
	}
}

// isEmpty reports whether the data directory is neither part of a cluster nor about to become part of a copy.
func (b *Broker) isEmpty() bool {
	id := b.dir.Identity()
	_, err := b.cfg.machine.FS.Stat(b.dir.File("raft/host"))
	return err != nil && !id.Registered() && len(id.FoundingSeeds) == 0 && (b.cfg.Restore.URL == "" || id.WasStandby())
}

// mustFollow reports whether the archive's latest timeline, which may be nil, makes this broker a standby.
func (b *Broker) mustFollow(t *archive.Timeline) bool {
	if t == nil {
		return false
	}
	id, elsewhere := b.dir.Identity(), t.Cluster == b.cfg.Cluster && t.Site != b.cfg.Archive.Site
	if b.isEmpty() {
		return elsewhere
	}
	// An empty broker that could not read the archive has begun to found a cluster, and may wait for brokers that are standbys.
	founding := len(id.Founders) > 0 && !id.Registered() && id.Site.Timeline == "" && b.cfg.Restore.URL == ""
	return founding && elsewhere || site.Fences(t, id)
}

// becomesStandby asks the archive about a broker that is no standby yet. In the active site, archive.standby has no
// effect: an empty broker joins the cluster, or checkFounding refuses it.
func (b *Broker) becomesStandby(ctx context.Context) bool {
	t, err := b.latestTimeline(ctx, roleTimeout)
	if b.cfg.Archive.Standby && b.isEmpty() && !b.dir.Identity().WasStandby() {
		return !b.isActiveIn(t)
	}
	if err != nil {
		b.log.Warn("the archive cannot be read, so this broker assumes that its site is active", "error", err)
	}
	return b.mustFollow(t)
}

// isActiveIn reports whether a timeline, which may be nil, belongs to this broker's site.
func (b *Broker) isActiveIn(t *archive.Timeline) bool {
	return t != nil && t.Cluster == b.cfg.Cluster && t.Site == b.cfg.Archive.Site
}

// chooseRole reports whether the broker is a standby.
func (b *Broker) chooseRole(ctx context.Context) (standby bool, err error) {
	c, id := &b.cfg, b.dir.Identity()
	if c.Archive.URL == "" {
		if id.Site.Standby {
			return false, keyErrorf("archive.url", "is required, because data_dir %s belongs to a standby, which serves only after `trunkline archive promote`", c.DataDir)
		}
	} else if b.archive, err = c.openArchive(); err != nil {
		return false, err
	} else {
		standby = id.Site.Standby || b.becomesStandby(ctx)
	}
	if !standby && id.WasStandby() && !id.Registered() && len(c.seedAddrs()) == 0 { // Its site was promoted without it.
		c.Seeds = []string{b.self.Raft}
	}
	role := prometheus.NewGauge(prometheus.GaugeOpts{Name: "trunkline_standby", Help: "1 while this broker is a standby, which follows the archive and serves no clients."})
	if standby {
		role.Set(1)
	}
	lag := prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "trunkline_standby_lag_seconds", Help: "Time since this standby last had everything that was in the archive; 0 if it has, or is active.",
	}, func() float64 {
		if s := b.standby.Load(); s != nil {
			return s.Status().Lag().Seconds()
		}
		return 0
	})
	return standby, errors.Join(b.reg.Register(role), b.reg.Register(lag))
}

// checkFounding returns an error if this broker must not found a cluster.
func (b *Broker) checkFounding(ctx context.Context) error {
	if b.archive == nil || !b.isEmpty() {
		return nil
	}
	switch t, err := b.latestTimeline(ctx, foundingTimeout); {
	case b.mustFollow(t):
		return errBecameStandby
	case b.cfg.Archive.Standby && b.isActiveIn(t):
		return keyErrorf("archive.site", "%q is the name of the active site, and a standby needs another. "+
			"To join the active site instead, set seeds to its running brokers and empty data_dir again", t.Site)
	case t != nil || b.dir.Identity().WasStandby() || errors.Is(err, archive.ErrKey) || archive.IsDamage(err):
		return keyErrorf("archive.url", "the archive already holds a cluster, so this empty broker will not found another. To join that cluster, "+
			"set seeds to its running brokers and empty data_dir again. If they are lost, give the new brokers another archive.site and run "+
			"`trunkline archive promote --force` (docs/disaster-recovery.md#a-standby-site). A new cluster needs a new archive.url")
	}
	return ctx.Err()
}

// bootstrap waits for the seeds, unless a promotion makes them standbys, which would never answer.
func (b *Broker) bootstrap(ctx context.Context) error {
	var watching sync.WaitGroup
	defer watching.Wait()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	watching.Go(func() {
		for head := (promotion.Head{Archive: b.archive}); b.archive != nil && wait.For(ctx, time.Second); {
			if head.Refresh(ctx) == nil && b.mustFollow(head.Timeline) {
				cancel(errBecameStandby)
			}
		}
	})
	err := b.members.Bootstrap(ctx)
	if err != nil && errors.Is(context.Cause(ctx), errBecameStandby) {
		return errBecameStandby
	}
	return err
}

func (b *Broker) siteConfig(listeners func() []promotion.Listener) site.Config {
	return site.Config{
		Archive: b.archive, Site: b.cfg.Archive.Site, Levels: b.cfg.levels, Dir: b.dir, Log: b.log,
		FS: b.cfg.machine.FS, DiskReserve: int64(b.cfg.Limits.DiskReserve), Listeners: listeners,
		Self: archive.Member{Broker: b.cfg.Broker, Listen: b.self.Listen, Raft: b.self.Raft, Admin: b.self.Admin, Zone: b.cfg.Zone},
	}
}

// metadataRefusal lets package upgrade change the metadata without a lease, which a broker takes only afterwards.
func (b *Broker) metadataRefusal() *protocol.Error {
	if !b.members.IsUpgraded() {
		return nil
	}
	return b.gate.Refusal()
}

// openSite comes last, because it reports the addresses that the broker has bound.
func (b *Broker) openSite(context.Context) error {
	if b.archive == nil {
		return nil
	}
	active := site.NewActive(site.ActiveConfig{
		Config: b.siteConfig(b.listenerDescriber()), Gate: &b.gate, Meta: b.meta, Partitions: b.controller.All, Asleep: b.controller.StayingAsleep,
		Alive: b.aliveOrSelf, Ask: b.net.Fetch,
		Ready: b.Ready, Cut: b.archiver.Trigger, BeforeSeal: b.awaitMQTTSaved, Stop: b.fail, SilentAfter: b.cfg.Raft.SilentAfter,
		MustFollow: b.mustFollow, Archives: func() bool { return b.archiver.Status().Cut > 0 },
		Idle: b.archiver.Idle, Failing: func() bool { return b.archiver.Status().Error != "" },
		HasStandby: func() bool { return len(b.archiver.Status().Standbys) > 0 },
		ArchiveLag: func() time.Duration { return time.Duration(b.archiver.Status().LagMillis) * time.Millisecond },
	})
	b.active.Store(active)
	b.goWhenUpgraded(active.Run)
	if !b.cfg.Archive.NoLease {
		b.wg.Go(b.watchLease)
	}
	return nil
}

// isBoundByStandby reports whether the broker last knew of another site, and therefore needs the default lease.
func (b *Broker) isBoundByStandby() bool {
	return b.cfg.Archive.leaseFollowsStandbys() && b.dir.Identity().Site.Leased
}

// leaseBinder returns the field OnBound of archiver.Config.
func (b *Broker) leaseBinder() func(bool) error {
	if !b.cfg.Archive.leaseFollowsStandbys() {
		return nil
	}
	return func(bound bool) error {
		if err := b.dir.Update(func(id *datadir.Identity) bool { id.Site.Leased = bound; return true }); err != nil {
			return err
		}
		if b.gate.RequireLease(bound); bound {
			b.log.Info("another site exists, so this one now stops serving if it cannot write to the archive", "lease", archiver.StandbyLease)
		} else {
			b.log.Info("no other site is left, so this one needs no lease")
		}
		return nil
	}
}

// watchLease disconnects the clients when the lease is lost, so that they look for another site. Native ones may return,
// because operators need the cluster's status. Safety rests on the gate alone.
func (b *Broker) watchLease() {
	for wait.For(b.ctx, wait.Aligned(leasePoll)) {
		lost := b.gate.LacksLease() && b.age() > minArchiveLease // The first lease takes a moment.
		if b.leaseLost.Swap(lost) == lost {
			continue
		}
		if wait.Signal(b.leaseChanged); !lost {
			b.log.Info("the site has its lease again, and serves")
			continue
		}
		b.log.Error("the site has lost its lease, and acknowledges nothing until it can write to the archive")
		b.server.DisconnectAll(protocol.Errorf(protocol.CodeShuttingDown, "this site has lost its lease"))
		if b.kafka != nil {
			b.kafka.DisconnectAll()
		}
	}
}

// onFenced is called when the archiver finds that the archive has gone on without this cluster.
func (b *Broker) onFenced(t *archive.Timeline) {
	if !b.active.Load().Observe(b.ctx, t) && t.ID == b.meta.Image().Timeline.ID {
		b.fail(membership.Permanent(fmt.Errorf("the archive shows that `trunkline cluster recover` has given this broker up: "+
			"salvage what you need from %s, and then empty it", b.cfg.DataDir)))
	}
}

// archivedState implements the field ArchivedState of recovery.Parts.
func (b *Broker) archivedState(ctx context.Context) (latest *archive.State, err error) {
	if b.archive == nil {
		return latest, nil
	}
	id := b.dir.Identity()
	s, err := b.archive.State(ctx, 0)
	switch empty := errors.Is(err, archive.ErrEmpty); {
	case empty && id.Site.Location == b.cfg.Archive.location():
		return nil, b.archive.CheckRecreation(ctx) // The store may merely be unmounted.
	case empty:
		return latest, nil
	case err != nil:
		return nil, err
	}
	// A broker that has been down since before the first cut does not know the timeline's ID.
	isSelf := func(m archive.Member) bool { return m.DirID == hex.EncodeToString(id.DirID[:]) }
	if s.Timeline.ID == b.meta.Image().Timeline.ID || slices.ContainsFunc(s.Timeline.Members, isSelf) {
		latest = s
	}
	return latest, nil
}

// stopReason returns the error of Run for a failure.
func (b *Broker) stopReason(ctx context.Context, err error) error {
	if errors.Is(err, site.ErrFenced) {
		b.recovery.AwaitResult(ctx)
		b.closeListeners()
		return fmt.Errorf("%w as a standby: %w", ErrRestart, err)
	}
	// When a site returns to an earlier time, a peer may refuse this broker before it has read the new timeline.
	if b.active.Load() != nil && errors.Is(err, ErrPermanent) {
		t, unread := b.latestTimeline(ctx, roleTimeout)
		unreachable := unread != nil && !errors.Is(unread, archive.ErrKey) && !archive.IsDamage(unread)
		// A share that is not mounted looks empty. It answers at once, so the pause spaces the restarts.
		vanished := t == nil && unread == nil && b.dir.Identity().Site.Timeline != ""
		if vanished {
			wait.For(ctx, roleTimeout)
		}
		if b.mustFollow(t) || unreachable || vanished {
			return fmt.Errorf("%w to look for a promotion: %s", ErrRestart, err.Error())
		}
	}
	return err
}

// closeListeners sends the clients of a fenced broker to the other site. It closes all listeners at once, because each
// may then wait for seconds for writes that can no longer succeed.
func (b *Broker) closeListeners() {
	for _, server := range b.http {
		server.Abort()
	}
	var wg sync.WaitGroup
	if b.kafka != nil {
		wg.Go(b.kafka.Close)
	}
	if b.mqtt != nil {
		wg.Go(b.mqtt.Close)
	}
	b.server.Close()
	wg.Wait()
}
