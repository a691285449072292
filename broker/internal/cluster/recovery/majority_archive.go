package recovery

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/trunkline/trunkline/broker/internal/raft/raftnode"
	"github.com/trunkline/trunkline/internal/archive"
	"github.com/trunkline/trunkline/internal/archive/promotion"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/internal/xslices"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// A recovery continues either from the survivors or from the archive's latest cut, whichever has all that the other
// has. In both cases, the transactions that the cut has whole stay whole. If neither has, the operator must choose.

// deliveryTime is how long a result may take to reach the client once it has been handed over.
const deliveryTime = 250 * time.Millisecond

// compare returns a positive number if the copy is ahead of an archived position, and a negative one if it is behind.
func (k survivingCopy) compare(at archive.Position) int {
	return cmp.Or(cmp.Compare(k.LastTerm, at.Term), cmp.Compare(k.LastIndex, at.Index))
}

// behind returns the names of the casualties of which the archive has more than their sources.
func behind(casualties []casualty, s *archive.State) (names []string) {
	for _, k := range casualties {
		if g, archived := s.Groups[k.shard]; archived && k.best.compare(g.Position) < 0 {
			names = append(names, g.Name())
		}
	}
	return names
}

// isAheadOf reports whether any survivor has an entry that the archive lacks, and has not replaced.
func (c *census) isAheadOf(s *archive.State) bool {
	missedDeletions := bestOf(c.copies[raftnode.MetaShard]).compare(s.Groups[raftnode.MetaShard].Position) < 0
	return slices.ContainsFunc(slices.Collect(maps.Keys(c.copies)), func(shard uint64) bool {
		g, archived := s.Groups[shard]
		return (archived || !missedDeletions) && bestOf(c.copies[shard]).compare(g.Position) > 0
	})
}

// keepsServing reports whether any partition has a majority, so that it may acknowledge changes after the census.
func (c *census) keepsServing(casualties []casualty) bool {
	others := maps.Clone(c.copies)
	for _, k := range casualties {
		delete(others, k.shard)
	}
	delete(others, raftnode.MetaShard)
	return len(others) > 0
}

// chooseSource sets c.promotion if the cluster is to continue from the archive.
func (c *coordinator) chooseSource(ctx context.Context, found *census, casualties []casualty) error {
	if c.Source == wire.RecoverFromSurvivors || len(casualties) == 0 {
		return nil
	}
	c.step.Store(new("comparing the survivors with the archive"))
	latest, err := c.parts.ArchivedState(ctx)
	switch chosen := c.Source == wire.RecoverFromArchive; {
	case err != nil && (chosen || !c.ReviveRevokedRights):
		return protocol.Errorf(protocol.CodeUnavailable, "the archive may have changes that the survivors lack, but it cannot be read: "+
			"repair that, or do without them with %s: %v", c.command(wire.RecoverFromSurvivors), err)
	case latest == nil && chosen:
		return protocol.Errorf(protocol.CodeInvalidRequest, "the cluster has no archive")
	case chosen:
	case latest == nil || len(behind(casualties, latest)) == 0:
		return nil
	case found.isAheadOf(latest) || found.keepsServing(casualties):
		names := behind(casualties, latest)
		return protocol.Errorf(protocol.CodeInvalidRequest, "the archive has changes that the survivors lack, in %s and %d more, and the "+
			"survivors have, or are still accepting, others that the archive lacks. %s discards neither: the whole cluster "+
			"restarts from the archive's state of %s, and the survivors set their later records aside for `trunklined salvage`. "+
			"With %s the other partitions keep serving, and "+
			"`trunkline archive restore-topic --at` with that time brings the missing records back", names[0], len(names)-1,
			c.command(wire.RecoverFromArchive), latest.Cut.Time().Format(time.RFC3339Nano), c.command(wire.RecoverFromSurvivors))
	}
	c.promotion = &promotion.Options{Site: latest.Timeline.Site, Force: true, Survivors: c.survivors, DryRun: c.DryRun}
	return nil
}

// command returns the command that repeats this recovery with a source.
func (c *coordinator) command(source string) string {
	lost := xslices.Map(c.Lost, func(b protocol.BrokerID) string { return fmt.Sprint(b) })
	return fmt.Sprintf("`trunkline cluster recover --lost %s --source %s`", strings.Join(lost, ","), source)
}

// continueFromArchive begins a timeline of the survivors. They then restart, and replay what they lack.
func (c *coordinator) continueFromArchive(ctx context.Context) error {
	c.step.Store(new("checking that the survivors can restore the archive"))
	c.promoting.Store(!c.DryRun)
	o, planned := *c.promotion, false
	o.OnPlan = func(p *promotion.Plan) error {
		c.result.ArchivedMillis, c.result.Revoked, planned = uint64(p.Moment.UnixMilli()), nil, true
		return nil
	}
	switch _, err := promotion.Promote(ctx, c.parts.Archive, o); {
	case err == nil:
		return nil
	case planned:
		return protocol.Errorf(protocol.CodeUnavailable, "the recovery from the archive was interrupted, so repeat it: %v", err)
	default:
		return protocol.Errorf(protocol.CodeUnavailable, "the survivors cannot continue from the archive. Repair that, or promote a new standby "+
			"(docs/disaster-recovery.md#promote-after-losing-a-site), or give up what only the archive has with %s: %v",
			c.command(wire.RecoverFromSurvivors), err)
	}
}

// AwaitResult delays the restart that a recovery from the archive causes, until its client has had time for the result.
func (m *Manager) AwaitResult(ctx context.Context) {
	if !m.promoting.Load() {
		return
	}
	patient, cancel := context.WithTimeout(ctx, pollTimeout)
	defer cancel()
	for fetched := false; !fetched && wait.For(patient, deliveryTime/5); {
		m.mu.Lock()
		fetched = m.coordinator == nil
		m.mu.Unlock()
	}
	wait.For(ctx, deliveryTime)
}
