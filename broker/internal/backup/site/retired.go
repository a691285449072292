package site

import (
	"context"
	"time"

	"github.com/trunkline/trunkline/internal/archive/promotion"
	"github.com/trunkline/trunkline/protocol"
)

// forgetRetired deletes the report of each broker that is decommissioned. While cuts are stalled, the latest one still
// lists that broker, and a return to an earlier time would give it replicas if it also found its report.
func (a *Active) forgetRetired(ctx context.Context) {
	for known := map[protocol.BrokerID]bool{}; ctx.Err() == nil; {
		changed, im := a.cfg.Meta.Changed(), a.cfg.Meta.Image()
		for _, b := range im.Brokers() {
			known[b.ID] = true
		}
		var retry <-chan time.Time
		for id := range known {
			switch {
			case !im.Retired(id):
			case a.deleteReport(ctx, id) == nil:
				delete(known, id)
			default:
				changed, retry = nil, time.After(activePoll)
			}
		}
		select {
		case <-changed:
		case <-retry:
		case <-ctx.Done():
		}
	}
}

// deleteReport does nothing if the archive belongs to another timeline, or if a new broker has taken the ID.
func (a *Active) deleteReport(ctx context.Context, id protocol.BrokerID) error {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	tip, err := a.cfg.Archive.Tip(ctx)
	if err != nil {
		return err
	}
	if err := a.cfg.Meta.Sync(ctx); err != nil {
		return err
	}
	im := a.cfg.Meta.Image()
	if tip.Timeline.ID != im.Timeline.ID || !im.Retired(id) {
		return nil
	}
	return promotion.Forget(ctx, a.cfg.Archive, im.Timeline.Site, id)
}
