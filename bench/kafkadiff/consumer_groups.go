package kafkadiff

import (
	"crypto/rand"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// consumerState is what a member of KIP-848 keeps while it is in its group. Its generation is its member epoch.
type consumerState struct {
	topics []string // without the prefix
	owned  []kmsg.ConsumerGroupHeartbeatRequestTopic
}

func (m *member) heartbeatRequest(g *group) *kmsg.ConsumerGroupHeartbeatRequest {
	req := &kmsg.ConsumerGroupHeartbeatRequest{
		Version: 1, Group: g.name, MemberID: m.id, InstanceID: m.instance, MemberEpoch: m.generation, RebalanceTimeoutMillis: -1,
		Topics: []kmsg.ConsumerGroupHeartbeatRequestTopic{},
	}
	if m.consumer != nil {
		req.Topics = append(req.Topics, m.consumer.owned...)
	}
	return req
}

// beat sends a heartbeat, lets the member follow the answer, and returns its error code.
func (s *session) beat(m *member, req *kmsg.ConsumerGroupHeartbeatRequest) int16 {
	resp := s.ask(req).(*kmsg.ConsumerGroupHeartbeatResponse)
	if resp.ErrorCode != 0 {
		return resp.ErrorCode
	}
	if m.generation = resp.MemberEpoch; resp.Assignment != nil && m.consumer != nil {
		m.consumer.owned = nil
		for _, t := range resp.Assignment.Topics {
			m.consumer.owned = append(m.consumer.owned, kmsg.ConsumerGroupHeartbeatRequestTopic(t))
		}
	}
	return 0
}

// subscribe joins or changes the subscription: group, member, instance, topics, assignor, regex (name the topics by a
// pattern), flaw, again (join with the same ID), new (a static member restarts).
func (s *session) subscribe(step Step) {
	g := s.group(step)
	m := g.member(step)
	next := *m
	if m.consumer == nil {
		next = member{name: m.name, id: rand.Text()}
		if instance, static := step.Lookup("instance"); static {
			next.instance = &instance
		}
	} else if step.Has("new") && m.instance != nil && step.Text("flaw", "") == "" {
		m.generation = -2
		s.note("ConsumerGroupHeartbeat[away].ErrorCode", errorName(s.beat(m, m.heartbeatRequest(g))))
		next.id, next.generation = rand.Text(), 0
	}
	if next.consumer = (&consumerState{topics: step.List("topics", "a")}); step.Has("again") {
		next.generation = 0
	} else if next.generation != 0 {
		next.consumer.owned = m.consumer.owned
	}
	s.name(next.id, m.name)
	req := next.heartbeatRequest(g)
	req.Version, req.RebalanceTimeoutMillis, req.ServerAssignor = versionOf(step, 1), longSession, new(step.Text("assignor", "uniform"))
	for _, topic := range next.consumer.topics {
		req.SubscribedTopicNames = append(req.SubscribedTopicNames, s.prefix+topic)
	}
	if step.Has("regex") {
		req.SubscribedTopicRegex, req.SubscribedTopicNames = new(strings.Join(req.SubscribedTopicNames, "|")), []string{}
	}
	switch step.Text("flaw", "") {
	case "regex":
		req.SubscribedTopicRegex = new("(")
	case "assignor":
		req.ServerAssignor = new("sticky")
	case "timeout":
		req.RebalanceTimeoutMillis = -1
	case "partitions":
		req.Topics = nil
	case "rack":
		req.RackID = new("")
	}
	code := s.beat(&next, req)
	if s.note("ConsumerGroupHeartbeat.ErrorCode", errorName(code)); code == 0 {
		*m = next
	}
	s.reconcile(step)
}

// consumerHeartbeat: group, member, generation, leave.
func (s *session) consumerHeartbeat(step Step) {
	g := s.group(step)
	m := g.member(step)
	req := m.heartbeatRequest(g)
	if req.MemberEpoch = m.claimedGeneration(step); step.Has("leave") {
		req.MemberEpoch = -1
	}
	code := s.beat(m, req)
	if code == kerr.GroupIDNotFound.Code { // see "Member epochs" in Permitted
		code = kerr.UnknownMemberID.Code
	}
	if s.note("ConsumerGroupHeartbeat.ErrorCode", errorName(code)); code == 0 && step.Has("leave") {
		m.consumer, m.generation = nil, 1
	}
	s.reconcile(step)
}

// reconcile sends heartbeats until the group is stable and each subscribed partition has one owner, and shows the group.
// Each broker chooses the owners and the epochs by itself.
func (s *session) reconcile(step Step) {
	g := s.group(step)
	members := slices.DeleteFunc(g.sorted(), func(m *member) bool { return m.consumer == nil })
	var d kmsg.ConsumerGroupDescribeResponseGroup
	s.until("one owner for each partition", func() bool {
		for _, m := range slices.Repeat(members, 3) {
			s.beat(m, m.heartbeatRequest(g))
		}
		req := &kmsg.ConsumerGroupDescribeRequest{Version: versionOf(step, 1), Groups: []string{g.name}}
		d = first(s.ask(req).(*kmsg.ConsumerGroupDescribeResponse).Groups)
		return len(members) == 0 || d.State == "Stable" && s.ownedOnce(members)
	})
	d.Epoch, d.AssignmentEpoch = 0, 0
	for i := range d.Members {
		m := &d.Members[i]
		if m.MemberEpoch = 0; len(d.Members) > 1 {
			m.Assignment, m.TargetAssignment = kmsg.Assignment{}, kmsg.Assignment{}
		}
		slices.Sort(m.SubscribedTopics)
		for j, topic := range m.SubscribedTopics {
			m.SubscribedTopics[j] = strings.TrimPrefix(topic, s.prefix)
		}
	}
	s.showAs("ConsumerGroupDescribe", d)
}

func (s *session) ownedOnce(members []*member) bool {
	subscribed, owned, claims := map[place]bool{}, map[place]bool{}, 0
	for _, m := range members {
		for _, name := range m.consumer.topics {
			for p := 0; s.topics[name] != nil && p < len(s.topics[name].partitions); p++ {
				subscribed[place{name, int32(p)}] = true
			}
		}
		for _, t := range m.consumer.owned {
			i := slices.IndexFunc(m.consumer.topics, func(name string) bool { return s.topicID(name) == t.TopicID })
			if i < 0 {
				return false
			}
			for _, p := range t.Partitions {
				owned[place{m.consumer.topics[i], p}], claims = true, claims+1
			}
		}
	}
	return claims == len(owned) && claims == len(subscribed)
}

// consumerGroups uses groups of their own, with one assignor each, because Kafka breaks a tie as it likes.
func (g *generator) consumerGroups() {
	assignor := pick(g, "uniform", "uniform", "range")
	group, generation := "group="+assignor, g.Maybe(20, "generation=1000")
	switch who, n := group+" "+g.member(), g.IntN(100); {
	case n < 45:
		g.Add("subscribe", who, "assignor="+assignor, g.Maybe(30, "instance=i1", "instance=i2"), g.Maybe(30, "new", "again"),
			g.Maybe(40, "topics=b", "topics=a,b", "topics=a,c"), g.version(0, 1),
			g.odd("flaw=regex", "flaw=assignor", "flaw=timeout", "flaw=partitions", "flaw=rack"))
	case n < 65:
		g.Add("consumer-heartbeat", who, pick(g, generation, "leave"))
	case n < 77:
		g.Add("commit", pick(g, who, who, group), generation, g.atSeveral(), g.version(7, 10))
	case n < 82:
		by := g.transactional()
		g.Add("send-offsets", by, who, generation, g.at())
		g.Add("end", by)
	case n < 90:
		g.Add("offsets", who, generation, g.version(8, 10))
	default:
		g.Add(pick(g, "groups", "delete-group", "delete-offsets"), group)
	}
}
