package archiver

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/trunkline/trunkline/broker/internal/raft/raftnode"
	"github.com/trunkline/trunkline/internal/archive"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
)

// A cluster that was started from snapshots of another's disks has the same timeline, and may reach nothing of the
// original but its store. Only the running processes can tell the two apart. Each broker therefore knows, in memory
// alone, whether its cluster is the archive's writer. A coordinator that finds no such broker stores a claim, and
// continues the archive only if no writer refuses that claim in time.
const (
	claimName = "claim"
	// claimPoll is how often both sides read the claim, and claimWait how long the writer has to refuse it.
	claimPoll = time.Second
	claimWait = 3 * claimPoll
	// outdatedAfter is how long a cluster that is not the writer may take to catch up with the archive.
	outdatedAfter = 5 * time.Second
)

// claim is the document of that name.
type claim struct {
	ID string `json:"id"`
	// RefusedBy describes the broker of the running cluster that has refused the claim.
	RefusedBy string `json:"refused_by,omitempty"`
}

var (
	errClaimContested = errors.New("another cluster with the same identity is claiming the archive")
	errOlderCopy      = fmt.Errorf("%w, of which this one is an older copy", errForeign)
)

func (c *coordinator) outdated() bool { return !c.outdatedSince.IsZero() }

// recovered reports whether an operator has accepted a loss of data since the latest cut.
func (c *coordinator) recovered() bool {
	return c.cfg.Meta.Image().Timeline.Generation > c.state.Cut.Generation
}

// mustContinue reports whether a group that lacks archived entries makes the cluster an older copy. A partition of the
// writer may lose entries with a disk, but a cluster that starts without them is a snapshot. The exception is a partition
// with one replica in a larger cluster, for which a single outdated disk is enough.
func (c *coordinator) mustContinue(g group) bool {
	onOneOfManyDisks := len(g.Replicas) == 1 && len(c.cfg.Meta.Image().Brokers()) > 1
	return !c.recovered() && (g.Shard == raftnode.MetaShard || !c.writer.Load() && !onOneOfManyDisks)
}

// roundUnlessOutdated runs a round, and notes what it shows about the cluster. An older copy runs no further rounds. Its
// own writes would carry its logs to the archive's positions, and even the terms match if both clusters have restarted.
func (c *coordinator) roundUnlessOutdated(ctx context.Context) error {
	settled := c.outdated() && time.Since(c.outdatedSince) >= outdatedAfter
	if settled && !c.writer.Load() && c.state.Cut.Seq > 0 && !c.recovered() {
		return errOlderCopy
	}
	err := c.round(ctx)
	c.comparingTill = time.Time{}
	c.writer.CompareAndSwap(false, err == nil)
	if !errors.Is(err, errForeign) {
		c.outdatedSince = time.Time{}
	} else if !c.outdated() {
		c.outdatedSince = time.Now()
	}
	return err
}

// checkOriginal returns nil if no other running cluster writes the archive, whose latest state is s.
func (c *coordinator) checkOriginal(ctx context.Context, s *archive.State) error {
	justPromoted := s.Cut.Timeline != nil && s.Cut.Timeline.Parent > 0
	switch {
	case s.Cut.Seq == 0 || justPromoted || c.writerIsHere(ctx):
		c.writer.Store(true)
	case !c.claimed:
		if err := c.claim(ctx, s.Timeline); err != nil {
			return err
		}
		c.claimed, c.comparingTill = true, time.Now().Add(claimWait)
	}
	return nil
}

func (c *coordinator) writerIsHere(ctx context.Context) bool {
	return c.writer.Load() || slices.ContainsFunc(c.poll(ctx, c.cfg.Meta.Image()), func(p *peer) bool { return p.Writer })
}

// claim returns nil if nobody refuses a claim of this cluster, and stops all its brokers if another cluster does.
func (c *coordinator) claim(ctx context.Context, claimed *archive.Timeline) error {
	term, err := c.leaderTerm(ctx)
	if err != nil {
		return err
	}
	own, began := claim{ID: rand.Text()}, time.Now()
	if err := c.cfg.Archive.PutDocument(ctx, claimName, own); err != nil {
		return err
	}
	// The writer needs up to six requests to answer, and the store may be as slow for it.
	patience := claimWait + 6*min(time.Since(began), flushLimit)
	var stored claim
	for deadline := time.Now().Add(patience); time.Now().Before(deadline) && stored.RefusedBy == ""; {
		wait.For(ctx, claimPoll/2)
		stored = claim{}
		if err = c.cfg.Archive.GetDocument(ctx, claimName, &stored); ctx.Err() != nil {
			return ctx.Err()
		}
	}
	switch {
	case err != nil:
		return err
	case stored.ID != own.ID:
		wait.For(ctx, 2*claimWait) // Otherwise the two would keep replacing each other's claims.
		return errClaimContested
	case stored.RefusedBy == "":
		_ = c.cfg.Archive.DeleteDocument(ctx, claimName) // A claim that stays is merely refused later.
		return nil
	}
	// Only a leader refuses. If this broker has led all along, that leader belongs to another cluster.
	if now, err := c.leaderTerm(ctx); err != nil || now != term || c.writerIsHere(ctx) {
		return errors.New("the metadata has changed its leader while the cluster claimed the archive")
	}
	// A site that was promoted meanwhile refuses too, but this cluster must then become its standby.
	if tip, err := c.cfg.Archive.Tip(ctx); err != nil {
		return err
	} else if tip.Timeline.ID != claimed.ID {
		return errors.New("a site was promoted while the cluster claimed the archive")
	}
	return c.stopCopy(ctx, fmt.Sprintf("%s is running, and writes the archive at %s", stored.RefusedBy, c.cfg.Location))
}

// leaderTerm returns the metadata's term, provided that this broker leads it with a majority.
func (c *coordinator) leaderTerm(ctx context.Context) (uint64, error) {
	ctx, cancel := context.WithTimeout(ctx, flushLimit)
	defer cancel()
	if err := c.cfg.Meta.Sync(ctx); err != nil {
		return 0, err
	}
	if !c.leads() {
		return 0, errDeposed
	}
	return c.cfg.Ledger.Report(raftnode.LedgerVersion{}).Logs[raftnode.MetaShard].Last.Term, nil
}

// stopCopy tells the other brokers first, because they would lose their majority and never reach a verdict themselves.
func (c *coordinator) stopCopy(ctx context.Context, reason string) error {
	var others []protocol.BrokerID
	for _, b := range c.cfg.Meta.Image().Brokers() {
		if b.ID != c.cfg.Self {
			others = append(others, b.ID)
		}
	}
	inParallel(others, func(id protocol.BrokerID) { _, _ = c.ask(ctx, id, pollLimit, &request{Copy: reason}) })
	c.cfg.OnCopy(reason)
	return fmt.Errorf("%w, of which this one is a copy", errForeign)
}

// refuseClaims answers the claims of copies until ctx ends. It shares only the board with the rounds.
func (c *coordinator) refuseClaims(ctx context.Context) {
	for wait.For(ctx, wait.Aligned(claimPoll)) {
		var continues bool
		c.board.with(func() { continues = c.board.state != nil && !errors.Is(c.board.roundErr, errForeign) })
		if !continues || !c.writer.Load() {
			continue
		}
		if err := c.refuseClaim(ctx); err != nil && !errors.Is(err, archive.ErrMissing) {
			c.cfg.Log.Debug("a claim on the archive could not be answered", "error", err)
		}
	}
}

func (c *coordinator) refuseClaim(ctx context.Context) error {
	reading, stopReading := context.WithTimeout(ctx, flushLimit)
	defer stopReading()
	var stored claim
	if err := c.cfg.Archive.GetDocument(reading, claimName, &stored); err != nil || stored.RefusedBy != "" {
		return err
	}
	if _, err := c.leaderTerm(ctx); err != nil {
		return err
	}
	// A site that was cut off may not know yet that the claimant has replaced it. The claim was read first, so the tip
	// has the claimant's promotion.
	tip, err := c.cfg.Archive.Tip(ctx)
	if err != nil || slices.Contains(tip.Timeline.Fences, c.cfg.Meta.Image().Timeline.ID) {
		return err
	}
	self, _ := c.cfg.Meta.Image().Broker(c.cfg.Self)
	stored.RefusedBy = fmt.Sprintf("the original cluster, with broker %d at %s,", self.ID, self.RaftAddr)
	c.cfg.Log.Info("refusing a claim on the archive, such as a copy of this cluster makes", "archive", c.cfg.Location)
	ctx, cancel := context.WithTimeout(ctx, flushLimit)
	defer cancel()
	return c.cfg.Archive.PutDocument(ctx, claimName, stored)
}
