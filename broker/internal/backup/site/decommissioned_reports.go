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
