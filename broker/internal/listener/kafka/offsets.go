package kafka

import (
	"cmp"
	"context"
	"errors"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
	"golang.org/x/sync/errgroup"

	"github.com/trunkline/trunkline/broker/internal/backend"
	"github.com/trunkline/trunkline/protocol"
)

// The special timestamps of ListOffsets.
const (
	latestTimestamp        = -1
	earliestTimestamp      = -2
	maxTimestamp           = -3
	earliestLocalTimestamp = -4
	latestTieredTimestamp  = -5
	pendingUploadTimestamp = -6
)

// timestampVersions holds the first version of ListOffsets that has each special timestamp.
var timestampVersions = map[int64]int16{
	latestTimestamp: 0, earliestTimestamp: 0, maxTimestamp: 7, earliestLocalTimestamp: 8, latestTieredTimestamp: 9, pendingUploadTimestamp: 11,
}

// partitionGroup runs the work for the partitions of one request concurrently, because each waits for its own Raft round.
type partitionGroup struct {
	c     *conn
	group errgroup.Group
}

func newPartitionGroup(c *conn) *partitionGroup {
	g := &partitionGroup{c: c}
	g.group.SetLimit(maxConcurrentPartitions)
	return g
}

// run sets code to the result of work, or to that of refusal if it is not nil.
func (g *partitionGroup) run(code *int16, refusal error, work func() error) {
	if *code = errorCode(refusal); refusal != nil {
		return
	}
	g.group.Go(func() error {
		defer g.c.recoverPanic()
		*code = errorCode(work())
		return nil
	})
}

func (g *partitionGroup) wait() { _ = g.group.Wait() } // errors are reported by partition

// listOffsets answers after a Raft read, because clients take the end of a log as proof that they have read everything.
func (c *conn) listOffsets(ctx context.Context, req *kmsg.ListOffsetsRequest) *kmsg.ListOffsetsResponse {
	resp := req.ResponseKind().(*kmsg.ListOffsetsResponse)
	ctx, cancel := context.WithTimeout(ctx, recordsTimeout(req.TimeoutMillis))
	defer cancel()
	type key struct {
		topic     string
		partition int32
	}
	times := map[key]int{}
	for _, t := range req.Topics {
		for _, p := range t.Partitions {
			times[key{t.Topic, p.Partition}]++
		}
	}
	group := newPartitionGroup(c)
	defer group.wait()
	for _, t := range req.Topics {
		topic, err := c.principal.Offsets(backend.TopicRef{Name: t.Topic})
		results := make([]kmsg.ListOffsetsResponseTopicPartition, len(t.Partitions))
		resp.Topics = append(resp.Topics, kmsg.ListOffsetsResponseTopic{Topic: t.Topic, Partitions: results})
		for i, p := range t.Partitions {
			r, refusal := &results[i], err
			r.Default()
			r.Partition = p.Partition
			switch since, special := timestampVersions[p.Timestamp]; {
			case times[key{t.Topic, p.Partition}] > 1:
				refusal = kerr.InvalidRequest
			case p.Timestamp < 0 && (!special || req.Version < since):
				refusal = kerr.UnsupportedVersion
			}
			group.run(&r.ErrorCode, refusal, func() error { return listOffset(ctx, topic, req.IsolationLevel == readCommitted, &p, r) })
		}
	}
	return resp
}

func listOffset(ctx context.Context, topic *backend.TopicOffsets, committed bool,
	p *kmsg.ListOffsetsRequestTopicPartition, r *kmsg.ListOffsetsResponseTopicPartition,
) error {
	o, err := confirmedOffsets(ctx, topic, p.Partition, p.CurrentLeaderEpoch)
	// Each wake begins an epoch, and librdkafka does not retry this request. The answer is the same for any older epoch.
	if errors.Is(err, kerr.FencedLeaderEpoch) {
		err = nil
	}
	if err != nil {
		return err
	}
	if committed && p.Timestamp != maxTimestamp { // as in Kafka, nothing is found if the greatest is not committed
		o.Next = o.Stable()
	} else if p.Timestamp == latestTimestamp {
		if err := o.AwaitCommits(ctx); err != nil {
			return err
		}
	}
	var found *backend.TimedOffset
	switch p.Timestamp {
	case latestTimestamp:
		found = &backend.TimedOffset{Offset: beforeGaps(o.Gaps(), o.Next), Epoch: o.EpochAt(ctx, o.Next), Timestamp: -1}
	case earliestTimestamp, earliestLocalTimestamp:
		start := min(o.Gaps().Skip(o.Start), beforeGaps(o.Gaps(), max(o.Start, o.Next)))
		found = &backend.TimedOffset{Offset: start, Epoch: o.EpochAt(ctx, o.Start), Timestamp: -1}
	case latestTieredTimestamp, pendingUploadTimestamp: // there is no tiered storage
	case maxTimestamp:
		found, err = o.MaxTimestamp(ctx)
	default:
		found, err = o.SearchTimestamp(ctx, p.Timestamp)
	}
	if searched := p.Timestamp >= 0 || p.Timestamp == maxTimestamp; found != nil && (!searched || !committed || found.Offset < o.Stable()) {
		r.Offset, r.LeaderEpoch, r.Timestamp = int64(found.Offset), leaderEpoch(found.Epoch), found.Timestamp
	}
	return err
}

// offsetForLeaderEpoch lets a consumer check that a new leader has not truncated what it has read. That happens only
// if an operator has recovered the partition with data loss, or kept an older copy of it.
func (c *conn) offsetForLeaderEpoch(ctx context.Context, req *kmsg.OffsetForLeaderEpochRequest) *kmsg.OffsetForLeaderEpochResponse {
	resp := req.ResponseKind().(*kmsg.OffsetForLeaderEpochResponse)
	ctx, cancel := context.WithTimeout(ctx, defaultRecordsTimeout)
	defer cancel()
	group := newPartitionGroup(c)
	defer group.wait()
	for _, t := range req.Topics {
		topic, refusal := c.principal.Offsets(backend.TopicRef{Name: t.Topic})
		results := make([]kmsg.OffsetForLeaderEpochResponseTopicPartition, len(t.Partitions))
		resp.Topics = append(resp.Topics, kmsg.OffsetForLeaderEpochResponseTopic{Topic: t.Topic, Partitions: results})
		for i, p := range t.Partitions {
			r := &results[i]
			r.Default()
			r.Partition = p.Partition
			group.run(&r.ErrorCode, refusal, func() error {
				o, err := confirmedOffsets(ctx, topic, p.Partition, p.CurrentLeaderEpoch)
				if err != nil || p.LeaderEpoch < 0 || p.LeaderEpoch > leaderEpoch(o.Epoch) {
					return err
				}
				// Epochs begin at 1, so 0 was committed by a client that left the field unset. It must rewind nobody.
				end, err := o.EpochEnd(ctx, cmp.Or(protocol.Epoch(p.LeaderEpoch), o.Epoch))
				if err == nil {
					r.LeaderEpoch, r.EndOffset = p.LeaderEpoch, int64(end)
				}
				return err
			})
		}
	}
	return resp
}

func (c *conn) deleteRecords(ctx context.Context, req *kmsg.DeleteRecordsRequest) *kmsg.DeleteRecordsResponse {
	resp := req.ResponseKind().(*kmsg.DeleteRecordsResponse)
	ctx, cancel := context.WithTimeout(ctx, recordsTimeout(req.TimeoutMillis))
	defer cancel()
	group := newPartitionGroup(c)
	defer group.wait()
	for _, t := range req.Topics {
		topic, refusal := c.principal.DeleteRecords(ctx, backend.TopicRef{Name: t.Topic})
		results := make([]kmsg.DeleteRecordsResponseTopicPartition, len(t.Partitions))
		resp.Topics = append(resp.Topics, kmsg.DeleteRecordsResponseTopic{Topic: t.Topic, Partitions: results})
		for i, p := range t.Partitions {
			r := &results[i]
			r.Partition, r.LowWatermark = p.Partition, -1
			group.run(&r.ErrorCode, refusal, func() error {
				// The offset -1 becomes backend.EndOfLog, and other negative ones lie beyond the end.
				start, err := topic.DeleteBefore(ctx, protocol.Partition(p.Partition), protocol.Offset(p.Offset))
				if err == nil {
					r.LowWatermark = int64(start)
				} else if backend.AsError(err).Code == protocol.CodeUnsupported {
					return kerr.PolicyViolation
				}
				return err
			})
		}
	}
	return resp
}
