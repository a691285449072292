package kafka

import (
	"context"
	"fmt"
	"net"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline/trunkline/broker/internal/backend"
	"github.com/trunkline/trunkline/protocol"
)

func (c *conn) consumerGroupHeartbeat(ctx context.Context, req *kmsg.ConsumerGroupHeartbeatRequest) *kmsg.ConsumerGroupHeartbeatResponse {
	resp := req.ResponseKind().(*kmsg.ConsumerGroupHeartbeatResponse)
	blank := func(s *string) bool { return s != nil && strings.TrimSpace(*s) == "" }
	if req.Version >= 1 && blank(&req.MemberID) || blank(req.InstanceID) || blank(req.RackID) {
		resp.ErrorCode, resp.ErrorMessage = kerr.InvalidRequest.Code, new("the member ID, the instance ID or the rack is empty")
		return resp
	}
	host, _, _ := net.SplitHostPort(c.remote.String())
	r := backend.ConsumerHeartbeatRequest{
		Group: req.Group, Identity: groupIdentity(req.MemberID, req.InstanceID), Epoch: req.MemberEpoch,
		ClientID: c.clientID, ClientHost: "/" + host, RebalanceMillis: req.RebalanceTimeoutMillis,
		Rack: nullToEmpty(req.RackID), Assignor: nullToEmpty(req.ServerAssignor), Regex: req.SubscribedTopicRegex, Names: req.SubscribedTopicNames,
	}
	if req.Topics != nil {
		r.Owned = backend.PartitionSet{}
	}
	for _, t := range req.Topics {
		id, _ := c.server.topicID(t.TopicID) // no member is assigned topic 0
		for _, p := range t.Partitions {
			r.Owned[protocol.TopicPartition{Topic: id, Partition: protocol.Partition(p)}] = 0
		}
	}
	result, err := c.principal.ConsumerHeartbeat(ctx, r)
	if resp.ErrorCode, resp.ErrorMessage = groupErrorCode(err), errorMessage(err); err != nil {
		if backend.AsError(err).Code == protocol.CodeUnsupported {
			resp.ErrorCode = kerr.UnsupportedVersion.Code
		}
		return resp
	}
	resp.MemberID, resp.MemberEpoch, resp.HeartbeatIntervalMillis = &result.MemberID, result.Epoch, int32(result.Interval.Milliseconds())
	if result.Assigned != nil {
		resp.Assignment = &kmsg.ConsumerGroupHeartbeatResponseAssignment{}
	}
	for _, t := range result.Assigned.ByTopic() {
		resp.Assignment.Topics = append(resp.Assignment.Topics, kmsg.ConsumerGroupHeartbeatResponseAssignmentTopic{
			TopicID: c.server.topicUUID(t.Topic), Partitions: t.Partitions,
		})
	}
	return resp
}

// otherGroupType is the error after which admin clients describe a group with the request of another type.
func otherGroupType(g *backend.GroupDescription) error {
	return fmt.Errorf("%w with the type that this request describes: it is a %v group", backend.ErrGroupNotFound, g.Type)
}

func (c *conn) consumerGroupDescribe(ctx context.Context, req *kmsg.ConsumerGroupDescribeRequest) *kmsg.ConsumerGroupDescribeResponse {
	resp := req.ResponseKind().(*kmsg.ConsumerGroupDescribeResponse)
	for _, name := range firstOfEach(req.Groups, func(name string) string { return name }) {
		out := kmsg.NewConsumerGroupDescribeResponseGroup()
		g, mayUse, err := c.principal.DescribeGroup(ctx, name)
		if err == nil && g.Type != backend.ConsumerGroup {
			err = otherGroupType(&g)
		}
		if err == nil && !c.seesAssignedTopics(&g) {
			err = backend.ErrTopicForbidden
		}
		if out.Group, out.ErrorCode, out.ErrorMessage = name, groupErrorCode(err), errorMessage(err); err == nil {
			c.fillConsumerGroup(&out, &g)
		}
		if req.IncludeAuthorizedOperations && err == nil {
			out.AuthorizedOperations = c.groupOperations(name, mayUse)
		}
		resp.Groups = append(resp.Groups, out)
	}
	return resp
}

func (c *conn) fillConsumerGroup(out *kmsg.ConsumerGroupDescribeResponseGroup, g *backend.GroupDescription) {
	const classicMember, consumerMember = 0, 1
	assignment := func(set backend.PartitionSet) (a kmsg.Assignment) {
		for _, t := range set.ByTopic() {
			if name := g.TopicName(t.Topic); name != "" {
				a.TopicPartitions = append(a.TopicPartitions, kmsg.AssignmentTopicPartition{
					TopicID: c.server.topicUUID(t.Topic), Topic: name, Partitions: t.Partitions,
				})
			}
		}
		return a
	}
	out.State, out.Epoch, out.AssignmentEpoch, out.AssignorName = g.State.String(), g.Generation, g.Generation, g.Protocol
	for _, m := range g.Members {
		member := kmsg.ConsumerGroupDescribeResponseGroupMember{
			MemberID: m.ID, InstanceID: emptyToNull(m.InstanceID), RackID: emptyToNull(m.Rack), MemberEpoch: m.Epoch,
			ClientID: m.ClientID, ClientHost: m.ClientHost, SubscribedTopics: m.Names, SubscribedTopicRegex: &m.Regex,
			Assignment: assignment(m.Assigned), TargetAssignment: assignment(m.Target), MemberType: consumerMember,
		}
		if m.IsClassic() {
			member.MemberType, member.SubscribedTopics = classicMember, m.Topics
		}
		out.Members = append(out.Members, member)
	}
}
