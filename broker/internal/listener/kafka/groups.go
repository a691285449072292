package kafka

import (
	"bytes"
	"context"
	"errors"
	"net"
	"slices"

	"github.com/twmb/franz-go/pkg/kbin"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline/trunkline/broker/internal/backend"
	"github.com/trunkline/trunkline/protocol"
)

var groupErrors = map[backend.GroupError]*kerr.Error{
	backend.ErrGroupName:            kerr.InvalidGroupID,
	backend.ErrGroupNotFound:        kerr.GroupIDNotFound,
	backend.ErrGroupNotEmpty:        kerr.NonEmptyGroup,
	backend.ErrNoShareSession:       kerr.ShareSessionNotFound,
	backend.ErrShareSessionEpoch:    kerr.InvalidShareSessionEpoch,
	backend.ErrShareSessionLimit:    kerr.ShareSessionLimitReached,
	backend.ErrNotAcquired:          kerr.InvalidRecordState,
	backend.ErrUnknownMember:        kerr.UnknownMemberID,
	backend.ErrMemberIDRequired:     kerr.MemberIDRequired,
	backend.ErrFencedInstance:       kerr.FencedInstanceID,
	backend.ErrIllegalGeneration:    kerr.IllegalGeneration,
	backend.ErrRebalancing:          kerr.RebalanceInProgress,
	backend.ErrInconsistentProtocol: kerr.InconsistentGroupProtocol,
	backend.ErrSessionTimeout:       kerr.InvalidSessionTimeout,
	backend.ErrGroupFull:            kerr.GroupMaxSizeReached,
	backend.ErrTooManyGroups:        kerr.GroupMaxSizeReached,
	backend.ErrTooManyOffsets:       kerr.InvalidCommitOffsetSize,
	backend.ErrMetadataTooLarge:     kerr.OffsetMetadataTooLarge,
	backend.ErrSubscribed:           kerr.GroupSubscribedToTopic,
	backend.ErrFencedMemberEpoch:    kerr.FencedMemberEpoch,
	backend.ErrStaleMemberEpoch:     kerr.StaleMemberEpoch,
	backend.ErrUnreleasedInstance:   kerr.UnreleasedInstanceID,
	backend.ErrUnsupportedAssignor:  kerr.UnsupportedAssignor,
	backend.ErrInvalidRegex:         kerr.InvalidRegularExpression,
	backend.ErrTopicForbidden:       kerr.TopicAuthorizationFailed,
	backend.ErrNotUpgradable:        kerr.GroupIDNotFound,
	backend.ErrCommitVersion:        kerr.UnsupportedVersion,
}

// groupErrorCode is errorCode for an error that concerns a whole group. Every failure of the broker becomes
// NOT_COORDINATOR, which is the only code after which all clients retry all of these requests.
func groupErrorCode(err error) int16 {
	if err == nil {
		return 0
	}
	if e, ok := errors.AsType[backend.GroupError](err); ok {
		return groupErrors[e].Code
	}
	switch backend.AsError(err).Code {
	case protocol.CodeForbidden:
		return kerr.GroupAuthorizationFailed.Code
	case protocol.CodeInvalidRequest:
		return kerr.InvalidRequest.Code
	}
	return kerr.NotCoordinator.Code
}

// The types of keys in FindCoordinator.
const (
	groupKey       = 0
	transactionKey = 1
)

func (c *conn) findCoordinator(ctx context.Context, req *kmsg.FindCoordinatorRequest) *kmsg.FindCoordinatorResponse {
	resp := req.ResponseKind().(*kmsg.FindCoordinatorResponse)
	if req.Version < 4 {
		one := c.coordinator(ctx, req.CoordinatorType, req.CoordinatorKey)
		resp.ErrorCode, resp.ErrorMessage, resp.NodeID, resp.Host, resp.Port = one.ErrorCode, one.ErrorMessage, one.NodeID, one.Host, one.Port
		return resp
	}
	ctx, stopWaiting := context.WithCancel(ctx)
	defer stopWaiting()
	for _, key := range req.CoordinatorKeys {
		one := c.coordinator(ctx, req.CoordinatorType, key)
		if one.ErrorCode == kerr.CoordinatorNotAvailable.Code {
			stopWaiting() // or the request would be held once for each key
		}
		resp.Coordinators = append(resp.Coordinators, one)
	}
	return resp
}

func (c *conn) coordinator(ctx context.Context, keyType int8, key string) kmsg.FindCoordinatorResponseCoordinator {
	refuse := func(code *kerr.Error, message string) kmsg.FindCoordinatorResponseCoordinator {
		return kmsg.FindCoordinatorResponseCoordinator{Key: key, NodeID: -1, Port: -1, ErrorCode: code.Code, ErrorMessage: &message}
	}
	find, forbidden := c.principal.FindCoordinator, kerr.GroupAuthorizationFailed
	switch keyType {
	case groupKey:
	case transactionKey:
		find, forbidden = c.principal.FindTransactionCoordinator, kerr.TransactionalIDAuthorizationFailed
	default:
		return refuse(kerr.InvalidRequest, "Trunkline has coordinators only for consumer groups and transactions")
	}
	broker, err := find(ctx, key)
	switch {
	case errors.Is(err, protocol.ErrForbidden):
		return refuse(forbidden, *errorMessage(err))
	case errors.Is(err, protocol.ErrTopicExists): // clients would retry COORDINATOR_NOT_AVAILABLE and never show the message
		return refuse(kerr.InvalidRequest, *errorMessage(err))
	case err != nil:
		return refuse(kerr.CoordinatorNotAvailable, *errorMessage(err))
	}
	node, ok := brokerNode(c.port.Advertise(broker))
	if !ok {
		return refuse(kerr.CoordinatorNotAvailable, "the coordinator lacks this Kafka listener: configure it on all brokers")
	}
	return kmsg.FindCoordinatorResponseCoordinator{Key: key, NodeID: node.NodeID, Host: node.Host, Port: node.Port}
}

func (c *conn) joinGroup(ctx context.Context, req *kmsg.JoinGroupRequest) *kmsg.JoinGroupResponse {
	resp := req.ResponseKind().(*kmsg.JoinGroupResponse)
	host, _, _ := net.SplitHostPort(c.remote.String())
	member := backend.GroupMember{
		ID: req.MemberID, InstanceID: nullToEmpty(req.InstanceID), ClientID: c.clientID, ClientHost: "/" + host,
		SessionMillis: req.SessionTimeoutMillis, RebalanceMillis: req.RebalanceTimeoutMillis,
	}
	for _, p := range req.Protocols { // the group outlives the request's buffer
		member.Protocols = append(member.Protocols, backend.GroupProtocol{Name: p.Name, Metadata: bytes.Clone(p.Metadata)})
	}
	if req.ProtocolType == backend.ConsumerProtocol && len(req.Protocols) > 0 {
		member.Topics = subscribedTopics(req.Protocols[0].Metadata)
	}
	joined, err := c.principal.JoinGroup(ctx, backend.GroupJoin{
		Group: req.Group, Member: member, ProtocolType: req.ProtocolType, RequireID: req.Version >= 4, CanSkipAssignment: req.Version >= 9,
	})
	if resp.MemberID = joined.MemberID; err != nil {
		if resp.ErrorCode, resp.Generation = groupErrorCode(err), -1; resp.MemberID == "" {
			resp.MemberID = req.MemberID
		}
		return resp
	}
	resp.Generation, resp.ProtocolType, resp.Protocol = joined.Generation, &joined.ProtocolType, &joined.Protocol
	resp.LeaderID, resp.SkipAssignment = joined.Leader, joined.SkipAssignment
	for _, m := range joined.Members {
		resp.Members = append(resp.Members, kmsg.JoinGroupResponseMember{
			MemberID: m.ID, InstanceID: emptyToNull(m.InstanceID), ProtocolMetadata: m.Metadata(joined.Protocol),
		})
	}
	return resp
}

// maxSubscribedTopics bounds how many topics are read from a consumer's metadata.
const maxSubscribedTopics = 50_000

// subscribedTopics reads the list with which every version of a consumer's metadata begins, as far as it is well formed.
func subscribedTopics(metadata []byte) (topics []string) {
	b := kbin.Reader{Src: metadata}
	b.Int16()
	for range min(b.ArrayLen(), maxSubscribedTopics) {
		if topic := b.String(); protocol.ValidName(topic) {
			topics = append(topics, topic)
		}
	}
	return topics
}

func (c *conn) syncGroup(ctx context.Context, req *kmsg.SyncGroupRequest) *kmsg.SyncGroupResponse {
	resp := req.ResponseKind().(*kmsg.SyncGroupResponse)
	r := backend.GroupSync{
		Group: req.Group, Identity: groupIdentity(req.MemberID, req.InstanceID), Generation: req.Generation,
		ProtocolType: nullToEmpty(req.ProtocolType), Protocol: nullToEmpty(req.Protocol), Assignments: map[string][]byte{},
	}
	for _, a := range req.GroupAssignment {
		r.Assignments[a.MemberID] = bytes.Clone(a.MemberAssignment)
	}
	synced, err := c.principal.SyncGroup(ctx, r)
	resp.ErrorCode, resp.MemberAssignment = groupErrorCode(err), synced.Assignment
	resp.ProtocolType, resp.Protocol = emptyToNull(synced.ProtocolType), emptyToNull(synced.Protocol)
	return resp
}

func (c *conn) heartbeat(ctx context.Context, req *kmsg.HeartbeatRequest) *kmsg.HeartbeatResponse {
	resp := req.ResponseKind().(*kmsg.HeartbeatResponse)
	resp.ErrorCode = groupErrorCode(c.principal.GroupHeartbeat(ctx, req.Group, groupIdentity(req.MemberID, req.InstanceID), req.Generation))
	return resp
}

func (c *conn) leaveGroup(ctx context.Context, req *kmsg.LeaveGroupRequest) *kmsg.LeaveGroupResponse {
	resp := req.ResponseKind().(*kmsg.LeaveGroupResponse)
	if req.Version < 3 {
		req.Members = []kmsg.LeaveGroupRequestMember{{MemberID: req.MemberID}}
	}
	ids := make([]backend.GroupIdentity, len(req.Members))
	for i, m := range req.Members {
		ids[i] = groupIdentity(m.MemberID, m.InstanceID)
	}
	each, err := c.principal.LeaveGroup(ctx, req.Group, ids)
	if errors.Is(err, backend.ErrUnknownMember) { // the group does not exist
		each, err = slices.Repeat([]error{err}, len(ids)), nil
	}
	if err == nil && req.Version < 3 {
		err = each[0]
	}
	if resp.ErrorCode = groupErrorCode(err); err != nil {
		return resp
	}
	for i, m := range req.Members {
		resp.Members = append(resp.Members, kmsg.LeaveGroupResponseMember{MemberID: m.MemberID, InstanceID: m.InstanceID, ErrorCode: groupErrorCode(each[i])})
	}
	return resp
}

func groupIdentity(member string, instance *string) backend.GroupIdentity {
	return backend.GroupIdentity{MemberID: member, InstanceID: nullToEmpty(instance)}
}

func nullToEmpty(s *string) string {
	if s == nil {
		return ""
	}
	return *s
}

func emptyToNull(s string) *string {
	if s == "" {
		return nil
	}
	return &s
}
