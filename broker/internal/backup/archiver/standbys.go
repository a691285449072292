package archiver

import (
	"context"
	"slices"
	"time"

	"github.com/trunkline/trunkline/internal/archive/promotion"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol/wire"
)

const standbysEvery = 10 * time.Second

// watchStandbys puts the reports of the other sites into the status. The rounds report a store that fails.
func (c *coordinator) watchStandbys(ctx context.Context) {
	for more := true; more; more = wait.For(ctx, wait.Aligned(standbysEvery)) {
		sites, err := promotion.Sites(ctx, c.cfg.Archive)
		if err != nil {
			continue
		}
		var all []wire.StandbyStatus
		for _, site := range sites {
			members := site.Standbys() // without the brokers that had left the site while it was active
			for _, r := range site.Reports {
				if site.Name != c.cfg.Site && (len(members) == 0 || slices.Contains(members, r.Broker)) {
					silent := r.Serves != "" || c.cfg.Now().Sub(time.UnixMilli(r.TimeMs)) > 3*promotion.Heartbeat
					all = append(all, wire.StandbyStatus{Site: site.Name, Broker: r.Broker, LagMillis: uint64(max(0, r.LagMs)), Silent: silent, Error: r.Problem})
				}
			}
		}
		c.board.with(func() { c.board.status.Standbys = all })
	}
}
