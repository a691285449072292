package kafka

import (
	"context"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline/trunkline/broker/internal/backend"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// maxDescribedPartitions bounds one page of DescribeTopicPartitions. It is Kafka's default.
const maxDescribedPartitions = 2000

// describeTopicPartitions is Metadata in pages, which are ordered by topic name and partition.
func (c *conn) describeTopicPartitions(ctx context.Context, req *kmsg.DescribeTopicPartitionsRequest) *kmsg.DescribeTopicPartitionsResponse {
	resp, s := req.ResponseKind().(*kmsg.DescribeTopicPartitionsResponse), c.server
	s.cfg.CatchUp(ctx) // the client may have made a change through another broker
	var page []topicLookup
	var described []protocol.TopicPartition
	left := min(max(int(req.ResponsePartitionLimit), 1), maxDescribedPartitions)
	for _, t := range c.topicsFromCursor(ctx, req) {
		if left == 0 {
			resp.NextCursor = &kmsg.DescribeTopicPartitionsResponseNextCursor{Topic: *t.name}
			break
		}
		if t.info != nil {
			part := *t.info
			if req.Cursor != nil && req.Cursor.Topic == part.Name {
				part.Partitions = part.Partitions[min(int(req.Cursor.Partition), len(part.Partitions)):]
			}
			if len(part.Partitions) > left {
				resp.NextCursor = &kmsg.DescribeTopicPartitionsResponseNextCursor{Topic: part.Name, Partition: int32(part.Partitions[left].Partition)}
				part.Partitions = part.Partitions[:left]
			}
			t.info, left, described = &part, left-len(part.Partitions), append(described, partitionsOf(part)...)
		}
		if page = append(page, t); resp.NextCursor != nil {
			break
		}
	}
	s.cfg.AwaitLeaders(ctx, backend.MaxLeaderHold, described...)
	brokers := brokersByID(c.brokers())
	for _, t := range page {
		out := kmsg.NewDescribeTopicPartitionsResponseTopic()
		if out.Topic, out.ErrorCode = t.name, errorCode(t.err); t.info != nil {
			out.TopicID, out.IsInternal = s.topicUUID(t.info.ID), protocol.InternalTopic(t.info.Name, t.info.Config.Compacted)
			out.AuthorizedOperations = c.topicOperations(t.info.Name, out.IsInternal)
			for _, p := range t.info.Partitions {
				m := s.partitionMetadata(t.info.ID, p, brokers, 0) // as in Kafka, a missing leader is no error here
				out.Partitions = append(out.Partitions, kmsg.DescribeTopicPartitionsResponseTopicPartition{
					Partition: m.Partition, LeaderID: m.Leader, LeaderEpoch: m.LeaderEpoch, Replicas: m.Replicas, ISR: m.ISR,
					OfflineReplicas: m.OfflineReplicas, EligibleLeaderReplicas: []int32{}, LastKnownELR: []int32{},
				})
			}
		}
		resp.Topics = append(resp.Topics, out)
	}
	return resp
}

// topicsFromCursor returns the requested topics from that of the cursor on, sorted by name.
func (c *conn) topicsFromCursor(ctx context.Context, req *kmsg.DescribeTopicPartitionsRequest) (topics []topicLookup) {
	var names []string
	for _, t := range req.Topics {
		names = append(names, t.Topic)
	}
	slices.Sort(names)
	for _, name := range slices.Compact(slices.Clone(names)) {
		topics = append(topics, topicLookup{name: &name})
	}
	switch at := req.Cursor; {
	case at != nil && (at.Partition < 0 || len(names) > 0 && !slices.Contains(names, at.Topic)):
		for i := range topics {
			topics[i].err = kerr.InvalidRequest
		}
		return topics
	case len(names) > 0:
		c.lookUpTopics(ctx, topics)
	default:
		all, _ := c.visibleTopics(ctx) // it fails only for a client that is being disconnected
		for i := range all {
			topics = append(topics, topicLookup{name: &all[i].Name, info: &all[i]})
		}
	}
	return slices.DeleteFunc(topics, func(t topicLookup) bool { return req.Cursor != nil && *t.name < req.Cursor.Topic })
}

func brokersByID(brokers []wire.BrokerInfo) map[protocol.BrokerID]wire.BrokerInfo {
	byID := make(map[protocol.BrokerID]wire.BrokerInfo, len(brokers))
	for _, b := range brokers {
		byID[b.ID] = b
	}
	return byID
}
