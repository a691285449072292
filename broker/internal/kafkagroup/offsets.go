package kafkagroup

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/trunkline/trunkline/broker/internal/kafkagroup/grouprecord"
	"github.com/trunkline/trunkline/internal/engine/coordinator"
	"github.com/trunkline/trunkline/internal/engine/keyindex"
	"github.com/trunkline/trunkline/internal/injected"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
)

// ConsumerProtocol is the protocol type of groups whose members subscribe to topics.
const ConsumerProtocol = "consumer"

// Commit stores all the offsets or none. It returns ErrNotFound if a member commits to a group that does not exist.
// It may also return ErrStaleConnection.
func (c *Coordinator) Commit(ctx context.Context, by Caller, r CommitRequest) error {
	now := c.cfg.Now().UnixMilli()
	var refused error
	_, err := c.update(ctx, by, r.Group, func(g *group) error {
		records, sizes, err := g.offsetRecords(r.Offsets, now)
		if err != nil {
			return err
		}
		if err := g.checkCommitter(&r); err != nil || len(records) == 0 {
			return err
		}
		if err := g.checkConnection(&r, c.cfg.TransactionTime().UnixMilli()); err != nil {
			return err
		}
		growth, err := g.checkOffsets(by.Account, sizes)
		if err != nil {
			return err
		}
		g.order(records)
		changed, err := g.claim(by)
		if err != nil {
			return err
		}
		before := len(g.offsets)
		maps.Copy(g.offsets, sizes)
		g.offsetBytes += growth
		if g.chargedOffsets != len(g.offsets) {
			g.recharge()
		}
		resized := g.updateOffsetBytes()
		switch changed = len(g.offsets) > before && g.updateTopics() || resized || changed; {
		case r.Transaction != nil: // the group counts the offsets already, as if they were committed
			if changed {
				g.save()
			}
			// The queue keeps its order, so the next generation finds the offsets pending.
			return g.prepare(*r.Transaction, records, &refused)
		case changed:
			g.save(records...)
		default:
			g.written = g.s.Writer.EnqueueFor(g.Owner, records...)
		}
		return nil
	})
	if err != nil {
		return err // the writer may still set refused
	}
	return refused
}

// offsetRecords returns the records of a commit, and the offsetSize of each.
func (g *group) offsetRecords(offsets []Offset, now int64) ([]batch.Record, map[protocol.TopicPartition]int, error) {
	records, size := make([]batch.Record, len(offsets)), 0
	sizes := make(map[protocol.TopicPartition]int, len(offsets))
	for i, o := range offsets {
		o.CommitTime, o.Topic = now, g.s.c.cfg.TopicName(o.Partition.Topic)
		sizes[o.Partition] = offsetSize(g.name, &o)
		records[i] = batch.Record{Key: grouprecord.OffsetKey(g.name, o.Partition), Value: o.Append(nil)}
		switch size += batch.EncodedSize(&records[i]); {
		case len(o.Metadata) > MaxOffsetMetadata:
			return nil, nil, ErrMetadataTooLarge
		case size > maxCommitBytes || i >= maxOffsets:
			return nil, nil, ErrTooManyOffsets
		}
	}
	return records, sizes, nil
}

// producerConnection is the newest connection over which a transactional producer has sent offsets.
type producerConnection struct {
	opened   time.Time
	deadline int64 // of its latest transaction, in Unix ms
}

// checkConnection refuses offsets that come over an older connection than the producer's earlier ones. Before KIP-890,
// only that shows that the client has given the request up, and that it may belong to an earlier transaction.
func (g *group) checkConnection(r *CommitRequest, nowMs int64) error {
	if r.Connected.IsZero() {
		return nil
	}
	newest, known := g.producers[r.Transaction.Producer]
	switch {
	case r.Connected.Before(newest.opened):
		return ErrStaleConnection
	case g.producers == nil:
		g.producers = map[protocol.ProducerID]producerConnection{}
	case !known:
		maps.DeleteFunc(g.producers, func(_ protocol.ProducerID, c producerConnection) bool { return c.deadline < nowMs })
	}
	g.producers[r.Transaction.Producer] = producerConnection{r.Connected, r.Transaction.Deadline}
	return nil
}

// checkCommitter lets members commit while a rebalance is being prepared, because they commit before they give their
// partitions up. Once the next generation has begun, they must first learn their assignments.
func (g *group) checkCommitter(r *CommitRequest) error {
	switch {
	case r.Generation < 0 && g.State == grouprecord.Empty, r.Imported && !g.mayConsume(r.Offsets):
		return nil
	case r.Generation < 0 && r.Transaction != nil && r.MemberID == "": // before KIP-447, only the producer's epoch fences
		return nil
	case !g.exists:
		return ErrNotFound
	case g.Type == grouprecord.Consumer:
		return g.checkConsumerCommit(r)
	}
	m, err := g.identifyIn(r.Generation, r.Identity)
	if errors.Is(err, ErrUnknownMember) && injected.Bug("bug.former-member-commits") {
		return nil
	}
	if err != nil {
		return err
	}
	if g.State == grouprecord.CompletingRebalance && r.Transaction == nil { // a producer cannot react to a rebalance
		return ErrRebalancing
	}
	g.touch(m)
	return nil
}

// mayConsume reports whether a member may be using one of the partitions.
func (g *group) mayConsume(offsets []Offset) bool {
	subscribed := g.subscribedTopics()
	return g.ProtocolType != ConsumerProtocol ||
		slices.ContainsFunc(offsets, func(o Offset) bool { return subscribed[g.s.c.cfg.TopicName(o.Partition.Topic)] })
}

func (g *group) subscribedTopics() map[string]bool {
	subscribed := map[string]bool{}
	for topic := range g.s.c.topicNames(&grouprecord.Group{Members: g.memberRecords()}) {
		subscribed[topic] = true
	}
	return subscribed
}

// checkOffsets returns by how many bytes offsets of these sizes make the group grow. It refuses growth if the group or
// the coordinator is full.
func (g *group) checkOffsets(account string, sizes map[protocol.TopicPartition]int) (growth int, err error) {
	if err := g.loadOffsets(); err != nil {
		return 0, err
	}
	count := len(g.offsets)
	for tp, size := range sizes {
		old, exists := g.offsets[tp]
		if growth += size - old; !exists {
			count++
		}
	}
	if count > maxOffsets || growth > 0 && g.offsetBytes+growth > maxOffsetBytes {
		return 0, ErrTooManyOffsets
	}
	return growth, g.checkRoom(account, usage{memory: (count - len(g.offsets)) * offsetMemory, stored: growth})
}

// loadOffsets fills in g.offsets. The key index is current, since every change of an offset calls this first. Pending
// offsets count too, because the group does not learn of their commit.
func (g *group) loadOffsets() error {
	if g.offsets != nil {
		return nil
	}
	offsets, sum := map[protocol.TopicPartition]int{}, 0
	err := g.s.Partition.ViewKeys(func(v *keyindex.View) error {
		add := func(o Offset) {
			size := offsetSize(g.name, &o)
			sum += size - offsets[o.Partition]
			offsets[o.Partition] = size
		}
		pending, err := pendingOffsets(v, g.name)
		for tp := range pending {
			add(Offset{Partition: tp})
		}
		return cmp.Or(err, scanOffsets(v, g.name, add))
	})
	if err == nil {
		g.offsets, g.offsetBytes = offsets, sum
	}
	return err
}

// updateOffsetBytes corrects and charges g.OffsetBytes if it is too far off, and reports whether it has changed.
func (g *group) updateOffsetBytes() bool {
	change := g.offsetBytes - g.OffsetBytes
	if max(change, -change) < offsetBytesSlack {
		return false
	}
	g.OffsetBytes = g.offsetBytes
	g.s.charge(g.Owner, usage{stored: change})
	return true
}

// updateTopics derives g.Topics from g.offsets, and reports whether it has changed.
func (g *group) updateTopics() bool {
	set := map[protocol.TopicID]bool{}
	for tp := range g.offsets {
		set[tp.Topic] = true
	}
	before := g.Topics
	g.Topics = slices.Sorted(maps.Keys(set))
	return !slices.Equal(before, g.Topics)
}

// DeleteOffsets deletes offsets, and returns ErrSubscribed or nil for each partition. It also deletes the offsets that
// transactions have not committed yet.
func (c *Coordinator) DeleteOffsets(ctx context.Context, by Caller, name string, partitions []protocol.TopicPartition) ([]error, error) {
	each := make([]error, len(partitions))
	_, err := c.update(ctx, by, name, func(g *group) error {
		switch {
		case !g.exists:
			return ErrNotFound
		case g.State != grouprecord.Empty && g.ProtocolType != ConsumerProtocol:
			return ErrNotEmpty
		}
		subscribed, doomed := g.subscribedTopics(), map[protocol.TopicPartition]bool{}
		for i, tp := range partitions {
			doomed[tp] = !subscribed[c.cfg.TopicName(tp.Topic)]
			if !doomed[tp] {
				each[i] = ErrSubscribed
			}
		}
		return g.deleteOffsets(func(tp protocol.TopicPartition) bool { return doomed[tp] })
	})
	return each, err
}

// deleteOffsets deletes the offsets that match. They may need several batches, so the group's record changes last.
func (g *group) deleteOffsets(match func(protocol.TopicPartition) bool) error {
	if err := g.loadOffsets(); err != nil {
		return err
	}
	if err := g.withdraw(match); err != nil {
		return err
	}
	var tombstones []batch.Record
	for tp, size := range g.offsets {
		if match(tp) {
			g.offsetBytes -= size
			delete(g.offsets, tp)
			tombstones = append(tombstones, g.tombstone(tp))
		}
	}
	g.order(tombstones)
	for chunk := range slices.Chunk(tombstones, coordinator.BatchRecords) {
		g.written = g.s.Writer.EnqueueFor(g.Owner, chunk...)
	}
	if resized := g.updateOffsetBytes(); g.updateTopics() || resized {
		g.save()
	}
	return nil
}

func (g *group) tombstone(tp protocol.TopicPartition) batch.Record {
	return batch.Record{Key: grouprecord.OffsetKey(g.name, tp)}
}

// Delete deletes a group without members, and its offsets, including those that transactions have not committed yet.
func (c *Coordinator) Delete(ctx context.Context, by Caller, name string) error {
	_, err := c.update(ctx, by, name, func(g *group) error {
		switch {
		case !g.exists:
			return ErrNotFound
		case g.State != grouprecord.Empty:
			return ErrNotEmpty
		}
		return g.delete()
	})
	return err
}

func (g *group) delete() error {
	if err := g.deleteOffsets(func(protocol.TopicPartition) bool { return true }); err != nil {
		return err
	}
	for len(g.pending) > 0 {
		g.removePending(g.pending[0])
	}
	g.written = g.s.Writer.EnqueueFor(g.Owner, batch.Record{Key: grouprecord.GroupKey(g.name)})
	g.s.charge(g.Owner, g.usage().negated())
	g.Group, g.exists, g.charged = grouprecord.Group{}, false, 0
	g.skipLostGenerations()
	return nil
}
