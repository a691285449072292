package controller

import (
	"context"
	"fmt"
	"time"

	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
)

// Sending reports whether this broker sends snapshots of partitions.
func (c *Controller) Sending() bool { return c.host.sends() }

// showEvery is how long VerifyReplica waits before it asks a replica again, at first, and twice as long each time up to showMost: a large snapshot takes
// minutes to apply, and each question is a connection of its own.
const (
	showEvery = 50 * time.Millisecond
	showMost  = time.Second
)

// VerifyReplica waits until the replica of a shard on another broker has shown, by reading it from its own log, the last record that the replica
// here has when it is called. What a replica acknowledges to Raft is safe with it, but a snapshot is acknowledged as a whole and
// applied later; until then the replica could not lead. Nobody has to show anything of a shard without records, of the metadata, or of
// one that is not here. The two replicas are then compared, so that one that differs never gets a vote. ctx bounds it.
func (c *Controller) VerifyReplica(ctx context.Context, shard uint64, on protocol.BrokerID) error {
	if err := c.verifyLastRecord(ctx, shard, on); err != nil {
		return err
	}
	return c.cfg.Compare(ctx, shard, on)
}

func (c *Controller) verifyLastRecord(ctx context.Context, shard uint64, on protocol.BrokerID) error {
	c.mu.RLock()
	r := c.byShard[shard]
	c.mu.RUnlock()
	if r == nil || c.cfg.FetchFrom == nil {
		return nil
	}
	start, next := r.partition().FSM().LogicalBounds() // a compacted partition may have all its records in the key index
	if start == next {
		return nil
	}
	return awaitRecord(ctx, c.cfg.FetchFrom, on, r.spec().tp, next-1)
}

// probeBytes is the size of a fetch that only asks whether a replica has reached an offset. No repair asks for so little.
const probeBytes = 1

// awaitRecord asks a broker for a record until it has it.
func awaitRecord(ctx context.Context, ask FetchFrom, on protocol.BrokerID, tp protocol.TopicPartition, last protocol.Offset) error {
	for pause := showEvery; ; pause = min(2*pause, showMost) {
		answer, err := ask(ctx, on, appendFetch(nil, tp, last, probeBytes))
		if err == nil {
			_, err = parseAnswer(answer)
		}
		if err == nil {
			return nil
		}
		if !wait.For(ctx, pause) {
			return fmt.Errorf("broker %d does not show record %d of %s: %w", on, last, tp, err)
		}
	}
}
