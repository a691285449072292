package archiver

import (
	"context"
	"slices"
	"time"

	"github.com/trunkline/trunkline/broker/internal/cluster/meta"
	"github.com/trunkline/trunkline/internal/archive/promotion"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol/wire"
)

const standbysEvery = 10 * time.Second

// watchStandbys puts the reports of the other sites into the status. The rounds report a store that fails.
func (c *coordinator) watchStandbys(ctx context.Context) {
	var read time.Time
	for more := true; more; more = wait.For(ctx, wait.Aligned(standbysEvery)) {
		if c.Idle() && time.Since(read) < promotion.IdlePoll-standbysEvery/2 {
			continue
		}
		read = time.Now()
		im := c.cfg.Meta.Image()
		sites, hasOwn, err := promotion.OtherSites(ctx, c.cfg.Archive, c.cfg.Site, im.Timeline.Site)
		if err != nil {
			continue
		}
		all := c.standbysOf(sites)
		c.board.with(func() {
			c.board.status.Standbys = all
			// A store that is not mounted has no sites either. Brokers of an earlier release would ignore the lease.
			ours := c.board.state != nil && im.Level >= meta.LevelRelease05
			c.board.sites.exist, c.board.sites.absent = ours && len(all) > 0, ours && hasOwn && len(all) == 0
		})
	}
}

func (c *coordinator) standbysOf(sites []promotion.Site) (all []wire.StandbyStatus) {
	for _, site := range sites {
		members := site.Standbys() // without the brokers that had left the site while it was active
		for _, r := range site.Reports {
			if len(members) == 0 || slices.Contains(members, r.Broker) {
				silent := r.Serves != "" || c.cfg.Now().Sub(time.UnixMilli(r.TimeMs)) > 3*promotion.Heartbeat
				all = append(all, wire.StandbyStatus{Site: site.Name, Broker: r.Broker, LagMillis: uint64(max(0, r.LagMs)), Silent: silent, Error: r.Problem})
			}
		}
	}
	return all
}

// Idle reports whether the cluster has no standby, and has had nothing to archive for promotion.IdleAfter.
func (a *Archiver) Idle() bool {
	s := a.Status()
	quiet := min(a.cfg.Now().Sub(time.UnixMilli(int64(s.CutTime))), time.Since(a.created))
	return len(s.Standbys) == 0 && s.LagMillis == 0 && quiet >= promotion.IdleAfter
}
