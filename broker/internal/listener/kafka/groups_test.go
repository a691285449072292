package kafka

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline/trunkline/broker/internal/backend/backendtest"
	"github.com/trunkline/trunkline/broker/internal/kafkagroup/grouprecord"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// newGroupWorld coordinates all groups, and leads all four partitions of "t".
func newGroupWorld(t *testing.T) *world {
	w, _ := newLedWorld(t)
	w.HostGroups()
	w.Meta.SetBrokers(wire.BrokerInfo{ID: 1, Kafka: worldAddr})
	w.Host(protocol.TopicPartition{Topic: 1, Partition: 3}, backendtest.NewPartition(t))
	w.Leaders.Observe(wire.Leader{Topic: 1, Partition: 3, Leader: 1, Epoch: 2})
	return w
}

func (w *world) coordinatorOf(group string) *backendtest.Partition {
	return w.Partitions[protocol.TopicPartition{Topic: backendtest.GroupsTopicID, Partition: grouprecord.PartitionOf(group)}]
}

// inVersion sets a request to a version, or to its highest if that is lower.
func inVersion[Req kmsg.Request](version int16, req Req) Req {
	req.SetVersion(min(version, req.MaxVersion()))
	return req
}

func TestAGroupInEveryVersion(t *testing.T) {
	simulate(t, func(t *testing.T) {
		w := newGroupWorld(t)
		for v := range int16(11) {
			c, group := w.dial(), fmt.Sprint("group\x00ü ", v)
			member := joinInVersion(t, c, v, group)
			commitInVersion(t, c, v, group, member, w.server.topicUUID(1))
			removeInVersion(t, c, v, group, member)
		}
	})
}

func joinInVersion(t *testing.T, c *rawConn, v int16, group string) (member string) {
	found := roundTrip[*kmsg.FindCoordinatorResponse](c, inVersion(v, &kmsg.FindCoordinatorRequest{CoordinatorKey: group, CoordinatorKeys: []string{group}}))
	if v >= 4 {
		found.Host, found.Port = found.Coordinators[0].Host, found.Coordinators[0].Port
	}
	require.Equal(t, worldAddr, fmt.Sprint(found.Host, ":", found.Port))

	metadata := (&kmsg.ConsumerMemberMetadata{Topics: []string{"t"}}).AppendTo(nil)
	join := inVersion(v, &kmsg.JoinGroupRequest{
		Group: group, SessionTimeoutMillis: 10_000, ProtocolType: "consumer", Protocols: []kmsg.JoinGroupRequestProtocol{{Name: "range", Metadata: metadata}},
	})
	joined := roundTrip[*kmsg.JoinGroupResponse](c, join)
	if member = joined.MemberID; v >= 4 {
		require.Equal(t, kerr.MemberIDRequired.Code, joined.ErrorCode)
		join.MemberID = member
		joined = roundTrip[*kmsg.JoinGroupResponse](c, join)
	}
	require.Equal(t, []any{int32(1), member, "range"}, []any{joined.Generation, joined.LeaderID, *joined.Protocol})
	require.Equal(t, []kmsg.JoinGroupResponseMember{{MemberID: member, ProtocolMetadata: metadata}}, joined.Members)
	synced := roundTrip[*kmsg.SyncGroupResponse](c, inVersion(v, &kmsg.SyncGroupRequest{
		Group: group, Generation: 1, MemberID: member,
		GroupAssignment: []kmsg.SyncGroupRequestGroupAssignment{{MemberID: member, MemberAssignment: []byte("opaque")}},
	}))
	require.Equal(t, "opaque", string(synced.MemberAssignment))
	for generation, want := range []int16{kerr.IllegalGeneration.Code, 0} {
		beat := inVersion(v, &kmsg.HeartbeatRequest{Group: group, Generation: int32(generation), MemberID: member})
		require.Equal(t, want, roundTrip[*kmsg.HeartbeatResponse](c, beat).ErrorCode)
	}

	described := roundTrip[*kmsg.DescribeGroupsResponse](c, inVersion(v, &kmsg.DescribeGroupsRequest{Groups: []string{group, "none", group}})).Groups
	require.Len(t, described, 2)
	require.Equal(t, []string{"Stable", "range", "raw", "opaque", "Dead"}, []string{
		described[0].State, described[0].Protocol, described[0].Members[0].ClientID, string(described[0].Members[0].MemberAssignment), described[1].State,
	})
	require.Equal(t, v >= 6, described[1].ErrorCode == kerr.GroupIDNotFound.Code)
	listed := roundTrip[*kmsg.ListGroupsResponse](c, inVersion(v, &kmsg.ListGroupsRequest{StatesFilter: []string{"stable"}, TypesFilter: []string{"Classic"}}))
	require.Equal(t, group, listed.Groups[0].Group)
	require.Empty(t, roundTrip[*kmsg.ListGroupsResponse](c, &kmsg.ListGroupsRequest{Version: 4, StatesFilter: []string{"Empty"}}).Groups)
	return member
}

func commitInVersion(t *testing.T, c *rawConn, v int16, group, member string, uuid [16]byte) {
	committed := roundTrip[*kmsg.OffsetCommitResponse](c, inVersion(max(v, 1), &kmsg.OffsetCommitRequest{
		Group: group, Generation: 1, MemberID: member, Topics: []kmsg.OffsetCommitRequestTopic{
			{Topic: "t", TopicID: uuid, Partitions: []kmsg.OffsetCommitRequestTopicPartition{
				{Partition: 1, Offset: 1 << 40, LeaderEpoch: 7, Metadata: new("note")}, {Partition: -1}, {Metadata: new(string(make([]byte, 4097)))},
			}},
			{Topic: "none", Partitions: make([]kmsg.OffsetCommitRequestTopicPartition, 1)},
		},
	})).Topics
	unknown, epoch := kerr.UnknownTopicOrPartition.Code, int32(-1)
	require.Equal(t, []kmsg.OffsetCommitResponseTopicPartition{
		{Partition: 1}, {Partition: -1, ErrorCode: unknown}, {ErrorCode: kerr.OffsetMetadataTooLarge.Code},
	}, committed[0].Partitions)
	if v >= 10 {
		unknown = kerr.UnknownTopicID.Code
	}
	require.Equal(t, unknown, committed[1].Partitions[0].ErrorCode)

	if v >= 6 {
		epoch = 7
	}
	want := []kmsg.OffsetFetchResponseTopicPartition{
		{Partition: 1, Offset: 1 << 40, LeaderEpoch: epoch, Metadata: new("note")}, {Offset: -1, LeaderEpoch: -1, Metadata: new("")},
	}
	fetch := inVersion(v, &kmsg.OffsetFetchRequest{
		Group: group, Topics: []kmsg.OffsetFetchRequestTopic{{Topic: "t", Partitions: []int32{1, 0, 1}}},
		Groups: []kmsg.OffsetFetchRequestGroup{{Group: group, Topics: []kmsg.OffsetFetchRequestGroupTopic{{Topic: "t", TopicID: uuid, Partitions: []int32{1, 0, 1}}}}},
	})
	fetched := func() (all []kmsg.OffsetFetchResponseTopicPartition) {
		resp := roundTrip[*kmsg.OffsetFetchResponse](c, fetch)
		if v < 8 {
			return resp.Topics[0].Partitions
		}
		for _, p := range resp.Groups[0].Topics[0].Partitions {
			all = append(all, kmsg.OffsetFetchResponseTopicPartition(p))
		}
		return all
	}
	require.Equal(t, want, fetched(), "version %d", v)
	if fetch.Topics, fetch.Groups[0].Topics = nil, nil; v >= 2 {
		require.Equal(t, want[:1], fetched(), "version %d", v)
	}
}

func removeInVersion(t *testing.T, c *rawConn, v int16, group, member string) {
	deleteOffset := func() int16 {
		return roundTrip[*kmsg.OffsetDeleteResponse](c, &kmsg.OffsetDeleteRequest{
			Group: group, Topics: []kmsg.OffsetDeleteRequestTopic{{Topic: "t", Partitions: []kmsg.OffsetDeleteRequestTopicPartition{{Partition: 1}}}},
		}).Topics[0].Partitions[0].ErrorCode
	}
	deleteGroup := func() int16 {
		return roundTrip[*kmsg.DeleteGroupsResponse](c, inVersion(v, &kmsg.DeleteGroupsRequest{Groups: []string{group}})).Groups[0].ErrorCode
	}
	require.Equal(t, []int16{kerr.GroupSubscribedToTopic.Code, kerr.NonEmptyGroup.Code}, []int16{deleteOffset(), deleteGroup()})
	for _, want := range []int16{0, kerr.UnknownMemberID.Code} {
		left := roundTrip[*kmsg.LeaveGroupResponse](c, inVersion(v, &kmsg.LeaveGroupRequest{
			Group: group, MemberID: member, Members: []kmsg.LeaveGroupRequestMember{{MemberID: member}},
		}))
		if v >= 3 {
			left.ErrorCode = left.Members[0].ErrorCode
		}
		require.Equal(t, want, left.ErrorCode)
	}
	require.Equal(t, []int16{0, 0, kerr.GroupIDNotFound.Code}, []int16{deleteOffset(), deleteGroup(), deleteGroup()})
}

func TestGroupRequestsAtAnotherBroker(t *testing.T) {
	w := newGroupWorld(t)
	w.coordinatorOf("g").Lose()
	c, code := w.dial(), kerr.NotCoordinator.Code
	require.Equal(t, code, roundTrip[*kmsg.HeartbeatResponse](c, &kmsg.HeartbeatRequest{Group: "g"}).ErrorCode)
	fetch := &kmsg.OffsetFetchRequest{Version: 1, Group: "g", Topics: []kmsg.OffsetFetchRequestTopic{{Topic: "t", Partitions: []int32{0}}}}
	require.Equal(t, code, roundTrip[*kmsg.OffsetFetchResponse](c, fetch).Topics[0].Partitions[0].ErrorCode)
	require.Equal(t, code, roundTrip[*kmsg.OffsetFetchResponse](c, inVersion(5, fetch)).ErrorCode)
	end := &kmsg.EndTxnRequest{TransactionalID: "x", ProducerID: 8}
	require.Equal(t, code, roundTrip[*kmsg.EndTxnResponse](c, end).ErrorCode)
}

func TestConsumersShareATopicThroughAFailover(t *testing.T) {
	for _, balancer := range []kgo.GroupBalancer{kgo.RangeBalancer(), kgo.CooperativeStickyBalancer()} {
		simulate(t, func(t *testing.T) {
			w := newGroupWorld(t)
			var held [2]atomic.Int32
			consumer := func(i int) *kgo.Client {
				count := func(sign int) func(context.Context, *kgo.Client, map[string][]int32) {
					return func(_ context.Context, _ *kgo.Client, m map[string][]int32) { held[i].Add(int32(sign * len(m["t"]))) }
				}
				return w.client(kgo.ConsumerGroup("g"), kgo.ConsumeTopics("t"), kgo.Balancers(balancer), kgo.DisableAutoCommit(),
					kgo.OnPartitionsAssigned(count(1)), kgo.OnPartitionsRevoked(count(-1)), kgo.OnPartitionsLost(count(-1)))
			}
			settled := func(want ...int32) {
				time.Sleep(15 * time.Second)
				require.Equal(t, want, []int32{held[0].Load(), held[1].Load()}, balancer.ProtocolName())
			}
			w.Partitions[protocol.TopicPartition{Topic: 1}].Fill(1, 3, 1)
			first := consumer(0)
			require.Equal(t, 3, first.PollFetches(t.Context()).NumRecords())
			require.NoError(t, first.CommitUncommittedOffsets(t.Context()))
			second := consumer(1)
			settled(2, 2)

			_, generation := first.GroupMetadata()
			w.coordinatorOf("g").Lose()
			time.AfterFunc(4*time.Second, w.coordinatorOf("g").Lead)
			settled(2, 2)
			_, after := first.GroupMetadata()
			require.Equal(t, generation, after)

			first.Close()
			settled(0, 4)
			w.Partitions[protocol.TopicPartition{Topic: 1}].Fill(1, 1, 1)
			require.EqualValues(t, 3, second.PollFetches(t.Context()).Records()[0].Offset)
			lags, err := kadm.NewClient(second).Lag(t.Context(), "g")
			require.NoError(t, err)
			require.EqualValues(t, 1, lags["g"].Lag.Total())
		})
	}
}
