package archiver

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/trunkline/trunkline/broker/internal/cluster/meta"
	"github.com/trunkline/trunkline/internal/archive"
	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/protocol"
	recordbatch "github.com/trunkline/trunkline/protocol/batch"
	"github.com/trunkline/trunkline/protocol/wire"
)

// A cut leaves an unavailable partition at its last archived position. That could tear a transaction, whose records or
// whose end the partition has received since. The decisions are in the archive's own commands, so the coordinator reads
// them back, and publishes no cut if one of them names such a partition. Only Config.Exclude overrides that.
const (
	// deliveryTime is far more than an available partition needs to learn of a decision.
	deliveryTime = 30 * time.Second
	// failingAfter is how long the replicas of a partition may refuse uploads before cuts leave it out.
	failingAfter = 5 * time.Second
)

// isOffline reports whether a group lacks a majority because of dead brokers or fenced replicas. A broker that runs but
// refuses to report needs the operator instead.
func (c *coordinator) isOffline(g group, polled witnesses) bool {
	return !g.HasMajority(func(r meta.Replica) bool {
		_, trusted := polled.log(g, r)
		return trusted || c.cfg.Alive(r.Broker) && !slices.Contains(polled, c.peer(r.Broker))
	})
}

// mayExclude reports whether cuts may leave out a group without the operator's consent.
func (c *coordinator) mayExclude(g group) bool {
	return g.topic != "" && g.topic != protocol.TransactionsTopic && !c.inTransaction[g.tp]
}

// keepsFailing is called when the replicas of a group have refused an upload.
func (c *coordinator) keepsFailing(d *draft) bool {
	d.failing = cmp.Or(d.failing, time.Now())
	return c.state.Groups[d.Shard].Excluded || time.Since(d.failing) >= failingAfter
}

func errInTransaction(g group) error {
	return fmt.Errorf("%s is unavailable, and a cut without it could tear a transaction", g)
}

// checkTransactions returns nil if the groups that a cut leaves out have no part in the transactions that it commits.
func (c *coordinator) checkTransactions(ctx context.Context, im *meta.Image, p *plan) error {
	var excluded []*target
	isNew := false
	for _, t := range slices.Concat(p.targets, p.stillExcluded) {
		if t.excluded && !t.named {
			excluded, isNew = append(excluded, t), isNew || !c.state.Groups[t.Shard].Excluded
		}
	}
	topic, exists := im.TopicNamed(protocol.TransactionsTopic)
	if len(excluded) == 0 || !exists {
		return nil
	}
	blocks, err := c.decisionBlocks(ctx, topic, isNew)
	participants := map[protocol.TopicPartition]bool{}
	for chunk := range slices.Chunk(blocks, 16) {
		if err == nil {
			err = c.readParticipants(ctx, chunk, participants)
		}
	}
	unknown := archive.IsDamage(err) || errors.Is(err, errDecisionsLost)
	if err != nil && !unknown {
		return err
	}
	err = nil
	for _, t := range excluded {
		if unknown || participants[t.tp] {
			c.inTransaction[t.tp], err = true, errInTransaction(t.group)
		}
	}
	return err
}

var errDecisionsLost = errors.New("some commands of the transactions were not uploaded")

// decisionBlocks returns the commands of the transactions since the latest cut, and perhaps those that were recent then.
func (c *coordinator) decisionBlocks(ctx context.Context, topic *meta.Topic, withRecent bool) (blocks []archive.Ref, err error) {
	for _, p := range topic.Partitions {
		if d := c.drafts[p.Shard]; d != nil && d.broken {
			return nil, errDecisionsLost
		} else if d != nil {
			blocks = append(blocks, d.Commands...)
		}
	}
	sinceMs := c.completeUntil() - deliveryTime.Milliseconds()
	for last := c.state.Cut; withRecent && last.Seq > 0 && last.TimeMs >= sinceMs; {
		for _, g := range last.Groups {
			if g.Topic == protocol.TransactionsTopic {
				blocks = append(blocks, g.Commands...)
			}
		}
		if last.Seq <= max(last.TimelineSeq, c.state.Cut.Oldest) {
			break
		}
		if last, err = c.cfg.Archive.Cut(ctx, last.Seq-1); err != nil {
			return nil, err
		}
	}
	return blocks, nil
}

// readParticipants adds the partitions of the commits that some blocks decide.
func (c *coordinator) readParticipants(ctx context.Context, refs []archive.Ref, participants map[protocol.TopicPartition]bool) error {
	blocks, err := c.cfg.Archive.ReadBlocks(ctx, refs...)
	if err != nil {
		return err
	}
	entries, err := archive.Entries(slices.Concat(blocks...))
	for _, e := range entries {
		command, parseErr := state.Parse(e.Cmd)
		err = cmp.Or(err, parseErr)
		for op, _, ok := command.Next(); ok && command.Ops > 0; op, _, ok = command.Next() {
			if op.IsAppend() {
				err = cmp.Or(err, addParticipants(op.Payload(), participants))
			}
		}
	}
	return err
}

func addParticipants(records []byte, participants map[protocol.TopicPartition]bool) error {
	it, err := recordbatch.Records(records, recordbatch.ReadOptions{})
	if err != nil {
		return err
	}
	for record, ok := it.Next(); ok; record, ok = it.Next() {
		var t wire.TransactionRecord
		if len(record.Value) == 0 { // The ID has expired.
			continue
		}
		if err := t.Decode(record.Value); err != nil {
			return err
		}
		for _, d := range []*wire.DecidedTransaction{{State: t.State, Partitions: t.Partitions}, t.Predecessor} {
			if d == nil || d.State != wire.TransactionPrepareCommit {
				continue
			}
			for _, p := range d.Partitions {
				participants[protocol.TopicPartition{Topic: p.Topic, Partition: p.Partition}] = true
			}
		}
	}
	return it.Err()
}
