package site

import (
	"context"
	"errors"
	"slices"

	"github.com/trunkline/trunkline/internal/archive/promotion"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
)

// forgetRetired deletes the reports of decommissioned brokers that the latest cut still lists, as it does while cuts are
// stalled. A return to an earlier time would give replicas to such a broker.
func (a *Active) forgetRetired(ctx context.Context) {
	var done []protocol.BrokerID
	for ctx.Err() == nil {
		changed, retired := a.cfg.Meta.Changed(), a.cfg.Meta.Image().RetiredBrokers()
		if !slices.Equal(retired, done) && a.deleteRetiredReports(ctx) != nil {
			wait.For(ctx, activePoll)
			continue
		}
		done = retired
		select {
		case <-changed:
		case <-ctx.Done():
		}
	}
}

// deleteRetiredReports does nothing if the archive belongs to another timeline.
func (a *Active) deleteRetiredReports(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	tip, err := a.cfg.Archive.Tip(ctx)
	if err != nil {
		return err
	}
	if err := a.cfg.Meta.Sync(ctx); err != nil { // A new broker may have taken a retired ID.
		return err
	}
	im := a.cfg.Meta.Image()
	for _, id := range tip.Cut.Brokers {
		if tip.Timeline.ID == im.Timeline.ID && im.Retired(id) {
			err = errors.Join(err, promotion.Forget(ctx, a.cfg.Archive, im.Timeline.Site, id))
		}
	}
	return err
}

// DeleteOwnReport is called when this broker has been decommissioned, because those that remain may not reach the store.
// It leaves the report of a new broker that has taken the ID.
func (a *Active) DeleteOwnReport(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	own, timeline := a.cfg.newReport(), a.cfg.Meta.Image().Timeline
	if timeline.ID == "" {
		return nil
	}
	site, err := promotion.ReadSite(ctx, a.cfg.Archive, timeline.Site)
	if err != nil {
		return err
	}
	if r := site.Report(own.Broker); r.Serves != timeline.ID || r.DirID != own.DirID {
		return nil
	}
	return promotion.Forget(ctx, a.cfg.Archive, timeline.Site, own.Broker)
}
