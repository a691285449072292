package site

import (
	"context"
	"reflect"
	"time"

	"github.com/trunkline/trunkline/internal/archive/promotion"
	"github.com/trunkline/trunkline/internal/wait"
)

// describeEvery is how often an active broker looks for changes of its certificates and tokens.
const describeEvery = 5 * time.Second

// keepReported keeps the broker's report current, also in each new archive, because a promotion takes its members and
// all that it checks from the reports. They are written in advance, because the brokers need not run by then.
func (a *Active) keepReported(ctx context.Context) {
	r, meter := a.cfg.newReport(), diskMeter{Config: a.cfg.Config}
	var sent promotion.Report
	var described time.Time
	for pause := switchPoll; wait.For(ctx, pause); pause = min(pause+switchPoll, activePoll) {
		im := a.cfg.Meta.Image()
		if im.Timeline.ID == "" || sent.Serves == "" && a.cfg.Ready() != nil || !a.cfg.Archives() {
			continue
		}
		if time.Since(described) >= describeEvery {
			r.Listeners, described = a.cfg.Listeners(), time.Now()
		}
		r.Site, r.Serves, r.Disk = im.Timeline.Site, im.Timeline.ID, meter.measure(im)
		r.Disk.Changing = meter.changing(a.cfg.Partitions(), a.cfg.ArchiveLag())
		if a.replaced.Swap(false) {
			sent = promotion.Report{}
		}
		current := sent.Serves != "" && r.Disk.Resembles(sent.Disk) && reflect.DeepEqual(r.Listeners, sent.Listeners)
		if !current && a.report(ctx, r) {
			if sent.Serves == "" && r.Site != a.cfg.Site {
				a.cfg.Log.Warn("archive.site differs from this site's name in the archive, so new brokers would become standbys", "name", r.Site)
			}
			sent = r
		}
		if sent.Serves != "" {
			pause = activePoll
		}
	}
}

// report reports whether it has stored r. It writes nothing to the archive of another cluster, such as its original.
func (a *Active) report(ctx context.Context, r promotion.Report) bool {
	tip, err := a.cfg.Archive.Tip(ctx)
	return err == nil && tip.Timeline.ID == r.Serves && a.cfg.rememberFences(tip.Timeline) == nil && r.Put(ctx, a.cfg.Archive) == nil
}
