package backend

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/trunkline/trunkline/broker/internal/storage/timeindex"
	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/internal/engine/topicrules"
	"github.com/trunkline/trunkline/internal/kafkaaccess"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// TopicOffsets looks up offsets in the partitions of one topic. It must not be kept beyond one request.
type TopicOffsets struct {
	b     *Backend
	topic *wire.TopicInfo
}

// Offsets authorises the client to look up the offsets of a topic, which any role on the topic allows.
func (p *Principal) Offsets(ref TopicRef) (*TopicOffsets, error) {
	t, err := p.authorizeTopic(ref, "list_offsets", p.checkSees)
	if err != nil {
		return nil, err
	}
	return &TopicOffsets{p.b, t}, nil
}

// PartitionOffsets describes a partition as of a Raft read.
type PartitionOffsets struct {
	Epoch       protocol.Epoch
	Start, Next protocol.Offset

	b  *Backend
	tp protocol.TopicPartition
	l  Leadership
}

// Partition confirms that this broker leads a partition, and returns its offsets.
func (t *TopicOffsets) Partition(ctx context.Context, partition protocol.Partition) (*PartitionOffsets, error) {
	tp := protocol.TopicPartition{Topic: t.topic.ID, Partition: partition}
	if err := t.b.cfg.WakeForLookup(tp); err != nil {
		return nil, err
	}
	l, err := t.b.leadership(t.topic, partition)
	if err != nil {
		return nil, err
	}
	o := &PartitionOffsets{Epoch: l.Epoch, b: t.b, tp: tp, l: l}
	t.b.resolver.AwaitCommits(ctx, l.part)
	if o.Start, o.Next, err = l.ConfirmedBounds(ctx); err != nil {
		return nil, err
	}
	return o, nil
}

// Stable is [Leadership.Stable].
func (o *PartitionOffsets) Stable() protocol.Offset { return o.l.Stable() }

// Gaps is [Leadership.Gaps].
func (o *PartitionOffsets) Gaps() protocol.Gaps { return o.l.Gaps() }

// TimedOffset is the position of a record and its timestamp.
type TimedOffset = timeindex.Position

// SearchTimestamp returns the first record whose timestamp is at least ms, or nil. Unlike append times, these
// timestamps are in no order. If ctx ends first, the next search continues where this one stopped.
func (o *PartitionOffsets) SearchTimestamp(ctx context.Context, ms int64) (*TimedOffset, error) {
	return o.b.replicaState(o.tp, o.l.part).times.Search(ctx, o.Next, ms)
}

// MaxTimestamp returns the first record that has the greatest timestamp, or nil.
func (o *PartitionOffsets) MaxTimestamp(ctx context.Context) (*TimedOffset, error) {
	return o.b.replicaState(o.tp, o.l.part).times.Max(ctx, o.Next)
}

// EndOfLog stands for the offset of a partition's next record in [TopicTruncator.DeleteBefore].
const EndOfLog = ^protocol.Offset(0)

// TopicTruncator deletes the oldest records of the partitions of one topic. It must not be kept beyond one request.
type TopicTruncator struct {
	p     *Principal
	topic *wire.TopicInfo
}

// DeleteRecords authorises the client to delete records of a topic, which it must be allowed to delete.
func (p *Principal) DeleteRecords(ctx context.Context, ref TopicRef) (*TopicTruncator, error) {
	if err := p.confirmRights(ctx); err != nil {
		return nil, err
	}
	t, err := p.authorizeTopic(ref, "delete_records", func(t *wire.TopicInfo) error {
		if err := p.checkTopicOperation(kafkaaccess.Delete, t.Name); err != nil {
			return err
		}
		return p.b.checkAuditTopic(p.who.Load().Identity, t.Name)
	})
	if err != nil {
		return nil, err
	}
	return &TopicTruncator{p, t}, nil
}

// DeleteBefore deletes the records below an offset, and returns the first offset that is left. It fails with
// CodeUnsupported unless [topicrules.AllowsDeleteRecords]. Shared subscriptions first discard their unfinished messages
// there, with receipts. They must know which are committed, so the call then waits for open transactions.
func (t *TopicTruncator) DeleteBefore(ctx context.Context, partition protocol.Partition, offset protocol.Offset) (_ protocol.Offset, err error) {
	l, err := t.p.b.leadership(t.topic, partition)
	if err != nil {
		return 0, err
	}
	if !topicrules.AllowsDeleteRecords(t.topic.Config) {
		return 0, protocol.Errorf(protocol.CodeUnsupported, "topic %q is a bucket or lacks the cleanup.policy delete, so its records can only be deleted by key", t.topic.Name)
	}
	t.p.b.resolver.AwaitCommits(ctx, l.part)
	start, next, err := l.ConfirmedBounds(ctx)
	if offset == EndOfLog {
		offset = next
	}
	if err != nil || offset <= start {
		return start, err
	}
	if offset <= next { // the partition refuses any other
		if slices.ContainsFunc(slices.Collect(maps.Values(l.part.Cursors())), func(c state.Cursor) bool { return c.Shared }) {
			if err := l.awaitStable(ctx, offset); err != nil {
				return start, err
			}
		}
		err = t.p.b.queues.DiscardAll(ctx, protocol.TopicPartition{Topic: t.topic.ID, Partition: partition}, offset)
	}
	var r state.Result
	if err == nil {
		r, err = l.part.Do(ctx, state.DeleteBelow(offset))
	}
	t.p.audit("delete_records", fmt.Sprintf("%s: partition %d before offset %d", describeTopic(t.topic.Name, ""), partition, offset), err)
	return protocol.Offset(r.A), err
}
