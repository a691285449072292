package kafkadiff

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline/trunkline/internal/xslices"
)

// The share group of a sequence has one topic to itself, so that neither transactions nor retention affect it.
const (
	shareGroup = "share"
	shareTopic = "s"
	// shareLockMillis is the longest lock that Kafka allows. Members without heartbeats last shareSessionMillis.
	shareLockMillis    = 60_000
	shareSessionMillis = 45_000
)

// shareMember is a member of the share group, with its session.
type shareMember struct {
	id    string
	epoch int32   // of the session's next request
	held  []int64 // ascending
}

// share appends the life of a share group.
func (g *generator) share() {
	by := func() string { return "by=" + pick(g, "m", "m", "n") }
	g.Add("create topic=" + shareTopic)
	for round := range 2 {
		for range 6 + g.IntN(10) {
			switch g.IntN(8) {
			case 0:
				g.Add("produce at=s0 records=k:v,k:w")
			case 1:
				g.Add(pick(g, "share-leave "+by(), "share-describe"))
			case 2, 3, 4:
				g.Add("share-fetch", by())
			default:
				g.Add("share-ack", by(), "types="+pick(g, "1", "2", "2", "3", "4", "1,2", "2,2,2", "2,3,1", "4,1"),
					g.odd("epoch=0", "epoch=999", "unheld", "reversed"))
			}
		}
		if round == 1 {
			g.Add("share-leave by=m")
			g.Add("share-leave by=n")
		}
		g.Add("share-move", pick(g, "to=0", "to=1", "delete"))
	}
}

// joinShare returns a member, which joins and waits for its partition unless it has done so.
func (s *session) joinShare(name string) *shareMember {
	if m := s.shareMembers[name]; m != nil {
		return m
	}
	if s.shareMembers == nil {
		s.shareMembers = map[string]*shareMember{}
		req := s.alterRequest(Step{"alter", "share.auto.offset.reset=earliest", fmt.Sprint("share.record.lock.duration.ms=", shareLockMillis)})
		req.Resources[0].ResourceType, req.Resources[0].ResourceName = kmsg.ConfigResourceTypeGroupConfig, s.prefix+shareGroup
		s.show(s.ask(req))
		s.awaitMetadata()
		s.startTimer(shareGroup, shareSessionMillis)
	}
	m := &shareMember{id: name + strings.Repeat("A", 22-len(name))} // the form of a UUID
	req := &kmsg.ShareGroupHeartbeatRequest{
		Version: 1, GroupID: s.prefix + shareGroup, MemberID: m.id, SubscribedTopicNames: []string{s.prefix + shareTopic},
	}
	var resp *kmsg.ShareGroupHeartbeatResponse
	s.until("an assignment", func() bool {
		resp = s.ask(req).(*kmsg.ShareGroupHeartbeatResponse)
		req.MemberEpoch = resp.MemberEpoch
		if resp.Assignment == nil || len(resp.Assignment.TopicPartitions) == 0 {
			return false
		}
		s.note("ShareHeartbeat.Interval", resp.HeartbeatIntervalMillis)
		s.showAs("ShareHeartbeat.Assignment", resp.Assignment)
		return true
	})
	s.shareMembers[name] = m
	return m
}

// shareFetch: by. It appends a record, and fetches until it has that record and nothing more is available.
func (s *session) shareFetch(step Step) {
	if s.topics[shareTopic] == nil || s.shareMoved { // just after a move, Kafka may still deliver from the old position
		return
	}
	m := s.joinShare(step.Text("by", "m"))
	s.produce(Step{"produce", "at=s0", "records=k:last"})
	last := s.partition(place{topic: shareTopic}).end() - 1
	s.until("the last record", func() bool {
		req := &kmsg.ShareFetchRequest{
			Version: 2, GroupID: new(s.prefix + shareGroup), MemberID: &m.id, ShareSessionEpoch: m.epoch,
			MaxWaitMillis: 50, MinBytes: 1, MaxBytes: 1 << 20, MaxRecords: 500, BatchSize: 500,
			Topics: []kmsg.ShareFetchRequestTopic{{TopicID: s.topicID(shareTopic), Partitions: make([]kmsg.ShareFetchRequestTopicPartition, 1)}},
		}
		resp := req.ResponseKind().(*kmsg.ShareFetchResponse)
		s.failure = cmp.Or(s.conn.request(s.ctx, req, resp), kerr.ErrorForCode(resp.ErrorCode)) // a retry needs the next epoch
		m.epoch++
		p := first(first(resp.Topics).Partitions)
		decoded, _ := kgo.ProcessFetchPartition(kgo.ProcessFetchPartitionOpts{},
			&kmsg.FetchResponseTopicPartition{RecordBatches: p.Records}, kgo.DefaultDecompressor(), nil)
		for _, a := range p.AcquiredRecords {
			for _, r := range decoded.Records {
				if a.FirstOffset <= r.Offset && r.Offset <= a.LastOffset {
					m.held = append(m.held, r.Offset)
					s.note(fmt.Sprintf("ShareFetch.Records[%d]", r.Offset), fmt.Sprint(describe(r), " in delivery ", a.DeliveryCount))
					s.note("ShareFetch.AcquisitionLockTimeoutMillis", resp.AcquisitionLockTimeoutMillis)
				}
			}
		}
		return len(p.AcquiredRecords) == 0 && slices.Contains(m.held, last)
	})
	slices.Sort(m.held)
}

// shareAcknowledge: by, types (for the member's oldest records), epoch, unheld (names another member's record) and reversed.
func (s *session) shareAcknowledge(step Step) {
	m := s.shareMembers[step.Text("by", "m")]
	if m == nil || len(m.held) == 0 {
		return
	}
	offsets := m.held
	for _, other := range s.shareMembers {
		if step.Has("unheld") && other != m && len(other.held) > 0 {
			offsets = other.held
		}
	}
	req := &kmsg.ShareAcknowledgeRequest{
		Version: 2, GroupID: new(s.prefix + shareGroup), MemberID: &m.id, ShareSessionEpoch: int32(step.Number("epoch", int64(m.epoch))),
	}
	var p kmsg.ShareAcknowledgeRequestTopicPartition
	ended, types := map[int64]bool{}, step.List("types", "1")
	for i, offset := range offsets[:min(len(offsets), len(types))] {
		kind := int8(types[i][0] - '0')
		ended[offset] = kind != int8(kgo.AckRenew)
		req.IsRenewAck = req.IsRenewAck || !ended[offset]
		p.AcknowledgementBatches = append(p.AcknowledgementBatches, kmsg.ShareAcknowledgeRequestTopicPartitionAcknowledgementBatch{
			FirstOffset: offset, LastOffset: offset, AcknowledgeTypes: []int8{kind},
		})
	}
	if step.Has("reversed") {
		slices.Reverse(p.AcknowledgementBatches)
	}
	req.Topics = []kmsg.ShareAcknowledgeRequestTopic{{TopicID: s.topicID(shareTopic), Partitions: []kmsg.ShareAcknowledgeRequestTopicPartition{p}}}
	resp := s.ask(req).(*kmsg.ShareAcknowledgeResponse)
	code := first(first(resp.Topics).Partitions).ErrorCode
	s.note("ShareAcknowledge.Errors", []string{errorName(resp.ErrorCode), errorName(code)})
	if resp.ErrorCode == 0 {
		m.epoch++
		m.held = slices.DeleteFunc(m.held, func(offset int64) bool { return ended[offset] && code == 0 })
	}
}

// shareLeave: by. The member releases its records first, because Kafka would do so only after it has answered.
func (s *session) shareLeave(step Step) {
	name := step.Text("by", "m")
	m := s.shareMembers[name]
	if m == nil {
		return
	}
	s.shareAcknowledge(Step{"share-ack", "by=" + name, "types=2" + strings.Repeat(",2", len(m.held))})
	delete(s.shareMembers, name)
	for _, field := range []string{"ShareClose.First", "ShareClose.Again"} {
		req := &kmsg.ShareAcknowledgeRequest{Version: 2, GroupID: new(s.prefix + shareGroup), MemberID: &m.id, ShareSessionEpoch: -1}
		s.note(field, errorName(s.ask(req).(*kmsg.ShareAcknowledgeResponse).ErrorCode))
	}
	s.show(s.ask(&kmsg.ShareGroupHeartbeatRequest{Version: 1, GroupID: s.prefix + shareGroup, MemberID: m.id, MemberEpoch: -1}))
}

// shareDescribe omits the epochs, which depend on when Kafka computes its assignments.
func (s *session) shareDescribe(Step) {
	if s.shareMoved { // only Kafka keeps a group without members and offsets
		return
	}
	g := first(s.ask(&kmsg.ShareGroupDescribeRequest{Version: 1, GroupIDs: []string{s.prefix + shareGroup}}).(*kmsg.ShareGroupDescribeResponse).Groups)
	g.GroupEpoch, g.AssignmentEpoch = 0, 0
	for i := range g.Members {
		m := &g.Members[i]
		m.MemberEpoch = 0
		m.SubscribedTopicNames = xslices.Map(m.SubscribedTopicNames, func(name string) string { return s.format("", name) })
	}
	s.showAs("ShareDescribe", &g)
}

// shareMove: to, or delete.
func (s *session) shareMove(step Step) {
	if s.shareMembers == nil || s.shareMoved {
		return
	}
	group, topic := s.prefix+shareGroup, s.prefix+shareTopic
	var req kmsg.Request = &kmsg.AlterShareGroupOffsetsRequest{GroupID: group, Topics: []kmsg.AlterShareGroupOffsetsRequestTopic{{
		Topic: topic, Partitions: []kmsg.AlterShareGroupOffsetsRequestTopicPartition{{StartOffset: step.Number("to", 0)}},
	}}}
	if step.Has("delete") {
		req = &kmsg.DeleteShareGroupOffsetsRequest{GroupID: group, Topics: []kmsg.DeleteShareGroupOffsetsRequestTopic{{Topic: topic}}}
	}
	if s.showAs("ShareMove", s.ask(req)); len(s.shareMembers) > 0 {
		return
	}
	s.shareMoved = true
	resp := s.ask(&kmsg.DescribeShareGroupOffsetsRequest{Version: 1, Groups: []kmsg.DescribeShareGroupOffsetsRequestGroup{{
		GroupID: group, Topics: []kmsg.DescribeShareGroupOffsetsRequestGroupTopic{{Topic: topic, Partitions: []int32{0}}},
	}}}).(*kmsg.DescribeShareGroupOffsetsResponse)
	p := first(first(first(resp.Groups).Topics).Partitions)
	p.LeaderEpoch = 0
	s.showAs("ShareOffsets", &p)
}

func (s *session) removeShareGroup() {
	for name := range s.shareMembers {
		s.shareLeave(Step{"share-leave", "by=" + name})
	}
	if s.shareMembers != nil {
		s.ask(&kmsg.DeleteGroupsRequest{Version: 2, Groups: []string{s.prefix + shareGroup}})
	}
}
