package archiver

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/trunkline/trunkline/internal/archive"
)

// scrubRetentions is the time, in units of the retention, in which the audits read all that the latest cut needs.
const scrubRetentions = 4

// audit looks for objects that the latest cut needs and the store has lost or damaged, for example to a lifecycle rule.
// Later bases would otherwise keep referring to them. It must not run beside pruning.
func (c *coordinator) audit(ctx context.Context, every time.Duration) error {
	var s *archive.State
	b, repairing := c.board, false
	if b.with(func() { s, repairing = b.state, b.lossErr != nil }); s == nil || s.Partial || repairing {
		return nil
	}
	share := archive.Share{Number: uint32(time.Now().UnixNano() / int64(every)), Of: uint32(max(1, scrubRetentions*c.cfg.Retention/every))}
	broken, err := c.cfg.Archive.Audit(ctx, s, share)
	if len(broken) == 0 {
		return err
	}
	shards := slices.Sorted(maps.Keys(broken))
	loss := fmt.Errorf("%s cannot be restored until it has been uploaded again: %w", s.Groups[shards[0]].Name(), broken[shards[0]])
	c.metrics.errors.Inc()
	c.cfg.Log.Error("the store has lost objects; `trunkline archive verify` lists them", "groups", len(shards), "error", loss)
	b.with(func() { b.lost, b.lossErr = shards, loss })
	return nil
}

// planRepairs takes over the result of an audit, and withdraws its error once all groups have new bases.
func (c *coordinator) planRepairs() {
	b := c.board
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, shard := range b.lost {
		c.repairs[shard], c.dirty = true, true
	}
	c.discardDrafts(func(d *draft) bool { return slices.Contains(b.lost, d.Shard) }) // their bases may reuse lost parts
	maps.DeleteFunc(c.repairs, func(shard uint64, _ bool) bool { _, exists := c.state.Groups[shard]; return !exists })
	if b.lost = nil; len(c.repairs) == 0 {
		b.lossErr = nil
	}
}

// beyondRepair adds advice to an error about a cut without which the archive cannot be continued.
func beyondRepair(err error) error {
	if archive.IsDamage(err) {
		return fmt.Errorf("%w; put it back, or begin a new archive under another archive.url", err)
	}
	return err
}
