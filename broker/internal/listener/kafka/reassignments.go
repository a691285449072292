package kafka

import (
	"context"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline/trunkline/broker/internal/backend"
	"github.com/trunkline/trunkline/internal/xslices"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// placer serves one request that moves replicas or leaders.
type placer struct {
	*backend.Placement
	topics []wire.TopicInfo
}

func (c *conn) newPlacer(ctx context.Context) (p placer, err error) {
	if p.Placement, err = c.principal.Placement(ctx); err == nil {
		p.topics, err = c.visibleTopics(ctx)
	}
	return p, asClusterRefusal(err)
}

// asClusterRefusal gives a lack of rights the code for the cluster instead of that for a topic.
func asClusterRefusal(err error) error {
	if errorCode(err) == kerr.TopicAuthorizationFailed.Code {
		return refusef(kerr.ClusterAuthorizationFailed, "%s", *errorMessage(err))
	}
	return err
}

func (p *placer) find(topic string, partition int32) (protocol.TopicPartition, *wire.PartitionInfo, error) {
	t := backend.FindTopic(p.topics, topic)
	if t == nil || partition < 0 || int(partition) >= len(t.Partitions) {
		return protocol.TopicPartition{}, nil, refusef(kerr.UnknownTopicOrPartition, "there is no partition %d of topic %.255q", partition, topic)
	}
	return protocol.TopicPartition{Topic: t.ID, Partition: protocol.Partition(partition)}, &t.Partitions[partition], nil
}

// alterPartitionReassignments answers once the targets are stored. The cluster then makes the moves.
func (c *conn) alterPartitionReassignments(ctx context.Context, req *kmsg.AlterPartitionAssignmentsRequest) *kmsg.AlterPartitionAssignmentsResponse {
	resp := req.ResponseKind().(*kmsg.AlterPartitionAssignmentsResponse)
	resp.AllowReplicationFactorChange = req.AllowReplicationFactorChange
	ctx, cancel := withAdminTimeout(ctx, req.TimeoutMillis)
	defer cancel()
	placer, err := c.newPlacer(ctx)
	if resp.ErrorCode, resp.ErrorMessage = adminResult(err); err != nil {
		return resp
	}
	group := newPartitionGroup(c)
	defer group.wait()
	for _, t := range req.Topics {
		results := make([]kmsg.AlterPartitionAssignmentsResponseTopicPartition, len(t.Partitions))
		resp.Topics = append(resp.Topics, kmsg.AlterPartitionAssignmentsResponseTopic{Topic: t.Topic, Partitions: results})
		for i, p := range t.Partitions {
			r := &results[i]
			r.Partition = p.Partition
			group.run(&r.ErrorCode, nil, func() error {
				err := placer.reassign(ctx, t.Topic, &p, req.AllowReplicationFactorChange)
				r.ErrorMessage = errorMessage(err)
				return err
			})
		}
	}
	return resp
}

func (p *placer) reassign(ctx context.Context, topic string, asked *kmsg.AlterPartitionAssignmentsRequestTopicPartition, mayResize bool) error {
	tp, _, err := p.find(topic, asked.Partition)
	if err != nil {
		return err
	}
	if asked.Replicas != nil && (len(asked.Replicas) == 0 || slices.Min(asked.Replicas) < 0) { // null cancels
		return refusef(kerr.InvalidReplicaAssignment, "an assignment needs at least one broker, and no negative IDs")
	}
	err = p.Reassign(ctx, tp, xslices.Map(asked.Replicas, func(id int32) protocol.BrokerID { return protocol.BrokerID(id) }), mayResize)
	switch errorCode(err) {
	case kerr.InvalidConfig.Code:
		return refusef(kerr.InvalidReplicaAssignment, "%s", *errorMessage(err))
	case kerr.ResourceNotFound.Code:
		return refusef(kerr.NoReassignmentInProgress, "%s", *errorMessage(err))
	}
	return err
}

// listPartitionReassignments also reports the moves that the cluster makes by itself.
func (c *conn) listPartitionReassignments(ctx context.Context, req *kmsg.ListPartitionReassignmentsRequest) *kmsg.ListPartitionReassignmentsResponse {
	resp := req.ResponseKind().(*kmsg.ListPartitionReassignmentsResponse)
	all, err := c.principal.Relocations(ctx)
	resp.ErrorCode, resp.ErrorMessage = adminResult(asClusterRefusal(err))
	var wanted partitionSelection
	if req.Topics != nil {
		wanted = partitionSelection{}
		for _, t := range req.Topics {
			wanted.add(t.Topic, t.Partitions)
		}
	}
	for _, r := range all {
		if !wanted.has(r.Topic, r.Partition) {
			continue
		}
		if n := len(resp.Topics); n == 0 || resp.Topics[n-1].Topic != r.Topic {
			resp.Topics = append(resp.Topics, kmsg.ListPartitionReassignmentsResponseTopic{Topic: r.Topic})
		}
		t := &resp.Topics[len(resp.Topics)-1]
		t.Partitions = append(t.Partitions, kmsg.ListPartitionReassignmentsResponseTopicPartition{
			Partition: int32(r.Partition), Replicas: nodeIDs(slices.Concat(r.Target, r.Removing)...),
			AddingReplicas: nodeIDs(r.Adding...), RemovingReplicas: nodeIDs(r.Removing...),
		})
	}
	return resp
}

// throttleKeys are the keys of a broker that kafka-reassign-partitions.sh sets for --throttle. It also deletes them at
// the end of every --verify and --cancel.
var throttleKeys = []string{"leader.replication.throttled.rate", "follower.replication.throttled.rate", "replica.alter.log.dirs.io.max.bytes.per.second"}

func altersThrottles(r *kmsg.IncrementalAlterConfigsRequestResource) bool {
	other := func(e kmsg.IncrementalAlterConfigsRequestResourceConfig) bool {
		return !slices.Contains(throttleKeys, e.Name)
	}
	return r.ResourceType == kmsg.ConfigResourceTypeBroker && len(r.Configs) > 0 && !slices.ContainsFunc(r.Configs, other)
}

// alterThrottles accepts deletions, because the keys are never set.
func (c *conn) alterThrottles(ctx context.Context, r *kmsg.IncrementalAlterConfigsRequestResource) error {
	for _, e := range r.Configs {
		if e.Op != kmsg.IncrementalAlterConfigOpDelete {
			return refusef(kerr.InvalidRequest, "%s cannot be set: moves.rate in the broker's file throttles all reassignments", e.Name)
		}
	}
	_, err := c.principal.Placement(ctx)
	return asClusterRefusal(err)
}
