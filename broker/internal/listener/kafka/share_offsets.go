package kafka

import (
	"cmp"
	"context"
	"errors"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline/trunkline/broker/internal/backend"
	"github.com/trunkline/trunkline/internal/kafkaaccess"
	"github.com/trunkline/trunkline/protocol"
)

type shareOffsetsTopic = kmsg.DescribeShareGroupOffsetsRequestGroupTopic

func (c *conn) describeShareGroupOffsets(ctx context.Context, req *kmsg.DescribeShareGroupOffsetsRequest) *kmsg.DescribeShareGroupOffsetsResponse {
	resp := req.ResponseKind().(*kmsg.DescribeShareGroupOffsetsResponse)
	ctx, cancel := context.WithTimeout(ctx, alterTimeout)
	defer cancel()
	c.server.cfg.CatchUp(ctx)
	for _, asked := range firstOfEach(req.Groups, func(g kmsg.DescribeShareGroupOffsetsRequestGroup) string { return g.GroupID }) {
		g, err := c.principal.ShareGroup(kafkaaccess.Describe, asked.GroupID)
		out := kmsg.DescribeShareGroupOffsetsResponseGroup{GroupID: asked.GroupID, ErrorCode: shareGroupCode(err), ErrorMessage: errorMessage(err)}
		if err != nil {
			asked.Topics = nil
		} else if asked.Topics == nil {
			for _, t := range g.Topics() {
				asked.Topics = append(asked.Topics, shareOffsetsTopic{Topic: t.Name, Partitions: sharePartitions(t)})
			}
		}
		for _, t := range firstOfEach(asked.Topics, func(t shareOffsetsTopic) string { return t.Topic }) {
			out.Topics = append(out.Topics, c.shareOffsets(ctx, g, &t))
		}
		resp.Groups = append(resp.Groups, out)
	}
	return resp
}

func (c *conn) shareOffsets(ctx context.Context, g backend.ShareGroup, t *shareOffsetsTopic) kmsg.DescribeShareGroupOffsetsResponseGroupTopic {
	id, found, err := g.Offsets(ctx, t.Topic)
	if errors.Is(err, protocol.ErrTopicNotFound) { // Kafka answers as for a topic that the group has never used
		err = nil
	}
	topic := kmsg.DescribeShareGroupOffsetsResponseGroupTopic{Topic: t.Topic, TopicID: c.server.optionalUUID(id)}
	for _, p := range t.Partitions {
		out := kmsg.DescribeShareGroupOffsetsResponseGroupTopicPartition{
			Partition: p, StartOffset: -1, LeaderEpoch: -1, Lag: -1, ErrorCode: errorCode(err), ErrorMessage: errorMessage(err),
		}
		if o, ok := found[protocol.Partition(p)]; ok {
			out.StartOffset, out.Lag = int64(o.Start), int64(o.Lag)
		}
		topic.Partitions = append(topic.Partitions, out)
	}
	return topic
}

func (s *Server) optionalUUID(id protocol.TopicID) [16]byte {
	if id == 0 {
		return [16]byte{}
	}
	return s.topicUUID(id)
}

func (c *conn) alterShareGroupOffsets(ctx context.Context, req *kmsg.AlterShareGroupOffsetsRequest) *kmsg.AlterShareGroupOffsetsResponse {
	resp := req.ResponseKind().(*kmsg.AlterShareGroupOffsetsResponse)
	ctx, cancel := context.WithTimeout(ctx, alterTimeout)
	defer cancel()
	c.server.cfg.CatchUp(ctx)
	g, err := c.emptyShareGroup(kafkaaccess.Read, req.GroupID)
	if err != nil && !errors.Is(err, backend.ErrGroupNotFound) {
		resp.ErrorCode, resp.ErrorMessage = shareGroupCode(err), errorMessage(err)
		return resp
	}
	for _, t := range req.Topics {
		topic := kmsg.AlterShareGroupOffsetsResponseTopic{Topic: t.Topic}
		for _, p := range t.Partitions {
			id, err := protocol.TopicID(0), refusef(kerr.InvalidRequest, "a start offset cannot be negative")
			if p.StartOffset >= 0 {
				id, err = g.Seek(ctx, t.Topic, protocol.Partition(p.Partition), protocol.Offset(p.StartOffset))
			}
			if errors.Is(err, backend.ErrGroupNotEmpty) { // the subscription has native workers
				resp.ErrorCode, resp.ErrorMessage = shareGroupCode(err), errorMessage(err)
				return resp
			}
			topic.TopicID = cmp.Or(topic.TopicID, c.server.optionalUUID(id))
			topic.Partitions = append(topic.Partitions, kmsg.AlterShareGroupOffsetsResponseTopicPartition{
				Partition: p.Partition, ErrorCode: errorCode(err), ErrorMessage: errorMessage(err),
			})
		}
		resp.Topics = append(resp.Topics, topic)
	}
	return resp
}

func (c *conn) deleteShareGroupOffsets(ctx context.Context, req *kmsg.DeleteShareGroupOffsetsRequest) *kmsg.DeleteShareGroupOffsetsResponse {
	resp := req.ResponseKind().(*kmsg.DeleteShareGroupOffsetsResponse)
	ctx, cancel := context.WithTimeout(ctx, alterTimeout)
	defer cancel()
	c.server.cfg.CatchUp(ctx)
	g, err := c.emptyShareGroup(kafkaaccess.Delete, req.GroupID)
	if resp.ErrorCode, resp.ErrorMessage = shareGroupCode(err), errorMessage(err); err != nil {
		return resp
	}
	for _, t := range req.Topics {
		id, err := g.Unsubscribe(ctx, t.Topic)
		resp.Topics = append(resp.Topics, kmsg.DeleteShareGroupOffsetsResponseTopic{
			Topic: t.Topic, TopicID: c.server.optionalUUID(id), ErrorCode: shareTopicCode(err), ErrorMessage: errorMessage(err),
		})
	}
	return resp
}
