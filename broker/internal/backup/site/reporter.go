package site

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/trunkline/trunkline/broker/internal/cluster/datadir"
	"github.com/trunkline/trunkline/internal/archive/promotion"
	"github.com/trunkline/trunkline/protocol"
)

// progressEvery is how often a standby reports progress while no promotion is waiting for it.
const progressEvery = 2 * time.Second

// copyEvidence is for how long another process must report for this broker's directory before this one is a copy.
const copyEvidence = promotion.Heartbeat * 3 / 2

// reporter exchanges documents with the store. It has its own goroutine, because a replay may take hours.
type reporter struct {
	*Standby
	sent             promotion.Report
	sentAt, listedAt time.Time
	heard            map[protocol.BrokerID]heard
	original         promotion.Report // the first one that was seen of an older process with this directory
	stop             func(error)
}

// heard is the time in a broker's last report, and for how long that has been seen not to change.
type heard struct {
	timeMs int64
	silent time.Duration
}

func (r *reporter) run(ctx context.Context) {
	for failing := false; ctx.Err() == nil; {
		err := errors.Join(r.send(ctx), r.readRequest(ctx), r.readBrokers(ctx))
		if err != nil && !failing && ctx.Err() == nil {
			r.cfg.Log.Warn("the standby cannot report to the archive, so it cannot be promoted", "error", err)
		}
		failing = err != nil
		select {
		case <-r.changed:
		case <-time.After(standbyPoll):
		case <-ctx.Done():
		}
	}
}

func (r *reporter) readRequest(ctx context.Context) error {
	request, err := promotion.ReadRequest(ctx, r.cfg.Archive)
	if err != nil {
		return err
	}
	seen := request.ID
	if request.Site != r.cfg.Site || !request.Ends(request.From) {
		request = promotion.Request{}
	}
	r.locked(func() { r.request, r.status.Request = request, seen })
	if seen == r.sent.Request {
		return nil
	}
	r.listedAt = time.Time{}
	return r.send(ctx)
}

func (r *reporter) send(ctx context.Context) error {
	status, due := r.Status(), promotion.Heartbeat
	switch progressed := status.Seq != r.sent.Seq || status.LagMs != r.sent.LagMs; {
	case !r.mayReport.Load():
		return nil
	case status.Request != r.sent.Request, status.Problem != r.sent.Problem, !slices.Equal(status.Brokers, r.sent.Brokers),
		progressed && status.Request != "" && r.pollPause() == switchPoll:
		due = 0
	case progressed, !status.Disk.Resembles(r.sent.Disk):
		due = progressEvery
	}
	if time.Since(r.sentAt) < due {
		return nil
	}
	if err := r.checkOriginal(ctx, status.Report); err != nil {
		return err
	}
	status.Listeners = r.cfg.Listeners()
	if err := status.Put(ctx, r.cfg.Archive); err != nil {
		return err
	}
	r.sent, r.sentAt = status.Report, time.Now()
	return nil
}

// checkOriginal stops this broker if an older process keeps reporting for the same directory, because a promotion would
// make both serve. A process that has ended may still have writes under way, so the other one must be seen to report
// for longer than those can take.
func (r *reporter) checkOriginal(ctx context.Context, own promotion.Report) error {
	other, err := promotion.ReadReport(ctx, r.cfg.Archive, own.Site, own.Broker)
	if err != nil {
		return err
	}
	fromOlderProcess := other.Serves == "" && other.DirID == own.DirID && other.StartedNs < own.StartedNs
	switch {
	case !fromOlderProcess:
	case other.StartedNs != r.original.StartedNs || r.original.Broker == 0:
		r.original = other
	case other.TimeMs-r.original.TimeMs > copyEvidence.Milliseconds():
		err = r.cfg.Dir.MarkCopy(fmt.Sprintf("the original is running at %s, and follows the archive as a standby of site %s", other.Raft, own.Site))
		r.stop(err)
	}
	return err
}

// readBrokers finds the brokers of the site: those that the data directory expects, and those that have reported.
func (r *reporter) readBrokers(ctx context.Context) error {
	elapsed := min(time.Since(r.listedAt), promotion.Heartbeat) // An outage of the store says nothing about a broker.
	if elapsed < promotion.Heartbeat && (r.sent.Seq > 0 || len(r.heard) >= r.cfg.Size) {
		return nil
	}
	site, err := promotion.ReadSite(ctx, r.cfg.Archive, r.cfg.Site)
	if err != nil {
		return err
	}
	previous := r.heard
	r.listedAt, r.heard = time.Now(), map[protocol.BrokerID]heard{}
	ids := append([]protocol.BrokerID{r.cfg.Self.Broker}, r.cfg.Dir.Identity().Site.Brokers...)
	for _, report := range site.Reports {
		if report.Serves == "" {
			ids = append(ids, report.Broker)
		}
	}
	slices.Sort(ids)
	ids = slices.Compact(ids)
	for _, id := range ids {
		h := heard{timeMs: site.Report(id).TimeMs}
		if old, known := previous[id]; known && (old.timeMs == h.timeMs || h.timeMs == 0) {
			h.silent = old.silent + elapsed
		}
		r.heard[id] = h
	}
	whole := r.isWhole(site, ids)
	r.locked(func() {
		r.brokers, r.whole = ids, r.whole || whole
		if r.status.Seq == 0 { // A promotion during the first restore must know the whole site.
			r.status.Brokers = ids
		}
	})
	for _, id := range ids {
		gone := r.heard[id].silent > max(r.cfg.ForgetAfter, 3*promotion.Heartbeat)
		if gone && len(ids) > r.cfg.Size && id != r.cfg.Self.Broker && r.mayReport.Load() {
			return r.forget(ctx, id)
		}
	}
	return nil
}

// isWhole reports whether a list has all brokers of the site. The configuration may still name decommissioned ones, so
// an empty data directory also relies on the brokers that follow the archive already.
func (r *reporter) isWhole(site promotion.Site, ids []protocol.BrokerID) bool {
	if len(ids) >= r.cfg.Size || len(r.cfg.Dir.Identity().Site.Brokers) > 0 {
		return true
	}
	unlisted := func(id protocol.BrokerID) bool { return !slices.Contains(ids, id) }
	return slices.ContainsFunc(site.Reports, func(other promotion.Report) bool {
		return other.Serves == "" && other.Seq > 0 && !slices.ContainsFunc(other.Brokers, unlisted)
	})
}

func (r *reporter) forget(ctx context.Context, gone protocol.BrokerID) error {
	r.cfg.Log.Warn("a standby broker has stopped reporting, so the others restore its replicas", "peer", uint64(gone))
	return errors.Join(promotion.Forget(ctx, r.cfg.Archive, r.cfg.Site, gone), r.cfg.Dir.Update(func(id *datadir.Identity) bool {
		id.Site.Brokers = slices.DeleteFunc(slices.Clone(id.Site.Brokers), func(b protocol.BrokerID) bool { return b == gone })
		return true
	}))
}
