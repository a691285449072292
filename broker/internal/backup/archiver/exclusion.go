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
	failingAfter  = 5 * time.Second
	blocksPerRead = 16
)

// isOffline reports whether a group lacks a majority because of dead brokers or fenced replicas. A broker that runs but
// refuses to report needs the operator instead.
func (c *coordinator) isOffline(g group, polled witnesses) bool {
	return !g.HasMajority(func(r meta.Replica) bool {
		_, trusted := polled.log(g, r)
		return trusted || c.cfg.Alive(r.Broker) && !slices.Contains(polled, c.peer(r.Broker))
	})
}

// mayExclude reports whether cuts may leave out a group without the operator's consent. A cut that brings all groups
// anew may not, because it would have that one as empty.
func (c *coordinator) mayExclude(g group) bool {
	continues := c.state.Cut.Seq > 0 && !c.state.Partial
	return continues && g.topic != "" && g.topic != protocol.TransactionsTopic && !c.inTransaction[g.tp]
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
	participants, err := c.participants(ctx, topic, isNew)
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

// participants returns the partitions of the commits since the latest cut, and perhaps of those that were recent then.
func (c *coordinator) participants(ctx context.Context, topic *meta.Topic, withRecent bool) (map[protocol.TopicPartition]bool, error) {
	var blocks, recent []archive.Ref
	for _, p := range topic.Partitions {
		if d := c.drafts[p.Shard]; d != nil && d.broken {
			return nil, errDecisionsLost
		} else if d != nil {
			blocks = append(blocks, d.Commands...)
		}
	}
	latest, sinceMs := c.state.Cut, c.completeUntil()-deliveryTime.Milliseconds()
	found := map[protocol.TopicPartition]bool{}
	var err error
	interrupted := c.whileMaintaining(ctx, func(ctx context.Context) { // Hours of renewals may lie in between.
		if withRecent {
			recent, err = c.decisionsSince(ctx, latest, sinceMs)
		}
		for chunk := range slices.Chunk(slices.Concat(recent, blocks), blocksPerRead) {
			if err == nil {
				err = c.readParticipants(ctx, chunk, found)
			}
		}
	})
	return found, cmp.Or(interrupted, err)
}

// decisionsSince returns the commands of the transactions in the cuts from a time up to the latest.
func (a *Archiver) decisionsSince(ctx context.Context, latest *archive.Cut, sinceMs int64) (blocks []archive.Ref, err error) {
	for cut := latest; cut.TimeMs >= sinceMs; {
		for _, g := range cut.Groups {
			if g.Topic == protocol.TransactionsTopic {
				blocks = append(blocks, g.Commands...)
			}
		}
		if cut.Seq <= max(cut.TimelineSeq, latest.Oldest) {
			break
		}
		if cut, err = a.cfg.Archive.Cut(ctx, cut.Seq-1); err != nil {
			return nil, err
		}
	}
	return blocks, nil
}

// readParticipants adds the partitions of the commits that some blocks decide.
func (a *Archiver) readParticipants(ctx context.Context, refs []archive.Ref, participants map[protocol.TopicPartition]bool) error {
	blocks, err := a.cfg.Archive.ReadBlocks(ctx, refs...)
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
