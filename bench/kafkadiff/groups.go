package kafkadiff

import (
	"cmp"
	"errors"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// The range of session timeouts, in milliseconds. No sequence lasts as long as longSession.
const shortestSession, longSession = 6000, 1_800_000

// The states of a group.
const (
	preparing  = "PreparingRebalance"
	completing = "CompletingRebalance"
)

type group struct {
	name    string // with the prefix
	members map[string]*member
	leader  string // its member ID
	last    groupView
}

// member is one consumer process. It keeps its ID and generation when the group has dropped it.
type member struct {
	name       string
	id         string
	instance   *string
	generation int32
	session    int32 // its timeout
	request    kmsg.JoinGroupRequest
	accepted   kmsg.JoinGroupRequest // the last request that succeeded
	protocol   string
	joining    <-chan kmsg.Response // not nil while its JoinGroup waits
	consumer   *consumerState       // nil unless it is a member by KIP-848
}

func (s *session) group(step Step) *group {
	name := step.Text("group", "g")
	if s.groups[name] == nil {
		s.groups[name] = &group{name: s.prefix + name, members: map[string]*member{}}
	}
	return s.groups[name]
}

func (g *group) member(step Step) *member {
	name := step.Text("member", "m")
	if g.members[name] == nil {
		g.members[name] = &member{name: name, id: "stranger"}
	}
	return g.members[name]
}

func (g *group) sorted() []*member {
	return slices.SortedFunc(maps.Values(g.members), func(a, b *member) int { return cmp.Compare(a.name, b.name) })
}

// claimedGeneration is the member's generation plus the argument generation.
func (m *member) claimedGeneration(step Step) int32 {
	return m.generation + int32(step.Number("generation", 0))
}

// groupView is a group as DescribeGroups shows it.
type groupView struct {
	state string
	ids   []string
}

func (s *session) view(g *group) (v groupView) {
	described := first(s.ask(&kmsg.DescribeGroupsRequest{Version: 5, Groups: []string{g.name}}).(*kmsg.DescribeGroupsResponse).Groups)
	for _, m := range described.Members {
		v.ids = append(v.ids, m.MemberID)
	}
	slices.Sort(v.ids)
	v.state = described.State
	g.last = v
	return v
}

// send sends a request that may wait, on a connection of its own.
func (s *session) send(req kmsg.Request) <-chan kmsg.Response {
	answered := make(chan kmsg.Response, 1)
	own := &session{ctx: s.ctx, conn: s.conn}
	own.conn.socket, own.conn.patience = nil, longSession*time.Millisecond
	go func() {
		defer own.conn.close()
		answered <- own.ask(req)
	}()
	return answered
}

// receive returns nil if the step fails.
func (s *session) receive(event string, answered <-chan kmsg.Response) kmsg.Response {
	if s.until(event, func() bool { return len(answered) > 0 }); s.failure != nil {
		return nil
	}
	return <-answered
}

// join: group, member, instance, protocols, topics, type, session (its timeout), new (the process has restarted).
// The response may arrive in a later step. The arrival of a member's request cannot be observed during a rebalance, so
// in that state all members join, which ends it.
func (s *session) join(step Step) {
	g := s.group(step)
	m, before := g.member(step), s.view(g)
	if m.joining != nil || before.state == preparing && slices.Contains(before.ids, m.id) && !step.Has("new") {
		s.rejoinAll(g)
		return
	}
	if step.Has("new") || m.accepted.Group == "" {
		s.retire(g, m, before)
		if m.session = int32(step.Number("session", longSession)); step.Text("instance", "") != "" {
			m.instance = new(step.Text("instance", ""))
		}
	}
	m.request = s.joinRequest(step, g, m)
	if m.session >= shortestSession {
		s.startTimer(g.name+m.name, m.session)
	}
	for range 2 { // the first answer may only assign an ID
		m.request.MemberID = m.id
		m.joining = s.send(new(m.request))
		s.until("the arrival of a JoinGroup", func() bool {
			v := s.view(g)
			for _, id := range v.ids {
				if !slices.Contains(before.ids, id) {
					m.id = id
					s.name(id, m.name)
					return true
				}
			}
			return len(m.joining) > 0 || v.state == preparing && before.state != preparing
		})
		if len(m.joining) == 0 || s.collect(g, m) != kerr.MemberIDRequired.Code {
			break
		}
	}
	s.settle(g)
}

// retire makes a member a new process. The group may still hold the old one, which stays under another name.
func (s *session) retire(g *group, m *member, v groupView) {
	if old := *m; slices.Contains(v.ids, m.id) {
		for g.members[old.name] != nil {
			old.name += "'"
		}
		g.members[old.name], s.names[old.id] = &old, old.name
		if end, running := s.timers[g.name+m.name]; running {
			s.timers[g.name+old.name] = end
		}
	}
	delete(s.timers, g.name+m.name)
	*m = member{name: m.name}
}

func (s *session) joinRequest(step Step, g *group, m *member) kmsg.JoinGroupRequest {
	req := kmsg.JoinGroupRequest{
		Version: versionOf(step, 9), Group: g.name, InstanceID: m.instance, ProtocolType: step.Text("type", "consumer"),
		SessionTimeoutMillis: m.session, RebalanceTimeoutMillis: longSession,
	}
	if m.instance != nil {
		req.Version = max(req.Version, 5)
	}
	var subscription kmsg.ConsumerMemberMetadata
	for _, topic := range step.List("topics", "a") {
		subscription.Topics = append(subscription.Topics, s.prefix+topic)
	}
	for _, name := range step.List("protocols", "range") {
		req.Protocols = append(req.Protocols, kmsg.JoinGroupRequestProtocol{Name: name, Metadata: subscription.AppendTo(nil)})
	}
	return req
}

// collect waits for the response to a member's JoinGroup, and returns its error code.
func (s *session) collect(g *group, m *member) int16 {
	resp, ok := s.receive("the response to a JoinGroup", m.joining).(*kmsg.JoinGroupResponse)
	if m.joining = nil; !ok {
		return 0
	}
	switch resp.ErrorCode {
	case kerr.MemberIDRequired.Code:
		m.id = resp.MemberID
		s.name(m.id, m.name)
		s.note("JoinGroup["+m.name+"].IDRequired", true)
		return resp.ErrorCode
	case kerr.UnknownMemberID.Code:
		m.id = ""
	case kerr.InconsistentGroupProtocol.Code:
		m.request = m.accepted
	case 0:
		m.id, m.generation, m.accepted, m.protocol = resp.MemberID, resp.Generation, m.request, *cmp.Or(resp.Protocol, new(""))
		s.name(m.id, m.name)
	}
	s.showAs("JoinGroup["+m.name+"]", resp)
	if len(resp.Members) > 0 {
		g.leader = m.id
	}
	return resp.ErrorCode
}

// settle collects the responses that are due: all once no member is missing, and those of members that were dropped.
func (s *session) settle(g *group) {
	v := s.view(g)
	missing := slices.ContainsFunc(g.sorted(), func(m *member) bool { return m.joining == nil && slices.Contains(v.ids, m.id) })
	for _, m := range g.sorted() {
		if m.joining != nil && (v.state != preparing || !missing || !slices.Contains(v.ids, m.id)) {
			s.collect(g, m)
		}
	}
	s.note("Group.State", s.view(g).state)
}

// dropped is called when members have left. Kafka chooses any of the others to succeed a leader.
func (s *session) dropped(g *group, before groupView) {
	v := s.view(g)
	if len(v.ids) > 1 && len(v.ids) < len(before.ids) && (!slices.Contains(v.ids, g.leader) || before.state == preparing) {
		s.free = errors.New("any member may become the leader of the group")
	}
	s.settle(g)
}

func (s *session) rejoinAll(g *group) {
	v := s.view(g)
	for _, m := range g.sorted() {
		if v.state == preparing && m.joining == nil && slices.Contains(v.ids, m.id) {
			m.request.MemberID = m.id
			m.joining = s.send(new(m.request))
		}
	}
	s.settle(g)
}

// rebalance makes a group stable, as its members would: group.
func (s *session) rebalance(step Step) {
	g := s.group(step)
	s.rejoinAll(g)
	v := s.view(g)
	for _, m := range g.sorted() {
		if slices.Contains(v.ids, m.id) {
			s.sync(Step{"sync", "group=" + step.Text("group", "g"), "member=" + m.name})
		}
	}
}

// sync: group, member, generation. If the member has to wait for the leader, the leader's request follows.
func (s *session) sync(step Step) {
	g := s.group(step)
	m, v := g.member(step), s.view(g)
	request := func(m *member, generation int32) *kmsg.SyncGroupRequest {
		req := &kmsg.SyncGroupRequest{
			Version: versionOf(step, 5), Group: g.name, MemberID: m.id, InstanceID: m.instance, Generation: generation,
			ProtocolType: new(cmp.Or(m.accepted.ProtocolType, "consumer")), Protocol: new(cmp.Or(m.protocol, "range")),
		}
		for _, other := range g.sorted() {
			if m.id == g.leader && slices.Contains(v.ids, other.id) {
				req.GroupAssignment = append(req.GroupAssignment, kmsg.SyncGroupRequestGroupAssignment{MemberID: other.id, MemberAssignment: []byte(other.name)})
			}
		}
		return req
	}
	answered := s.send(request(m, m.claimedGeneration(step)))
	for _, leader := range g.members {
		if v.state == completing && leader.id == g.leader && leader != m {
			s.showAs("SyncGroup["+leader.name+"]", s.ask(request(leader, leader.generation)))
		}
	}
	if resp := s.receive("the response to a SyncGroup", answered); resp != nil {
		s.showAs("SyncGroup["+m.name+"]", resp)
	}
}

// heartbeat: group, member, generation.
func (s *session) heartbeat(step Step) {
	g := s.group(step)
	m := g.member(step)
	s.show(s.ask(&kmsg.HeartbeatRequest{
		Version: versionOf(step, 4), Group: g.name, MemberID: m.id, InstanceID: m.instance, Generation: m.claimedGeneration(step),
	}))
}

// leave: group, member, by-instance (as an administrator removes a static member).
func (s *session) leave(step Step) {
	g := s.group(step)
	m, before := g.member(step), s.view(g)
	who := kmsg.LeaveGroupRequestMember{MemberID: m.id, InstanceID: m.instance}
	if step.Has("by-instance") && m.instance != nil {
		who.MemberID = ""
	}
	s.show(s.ask(&kmsg.LeaveGroupRequest{Version: versionOf(step, 5), Group: g.name, MemberID: m.id, Members: []kmsg.LeaveGroupRequestMember{who}}))
	s.dropped(g, before)
}

// awaitSession waits until the group has dropped a silent member with a brief session: group, member.
func (s *session) awaitSession(step Step) {
	g := s.group(step)
	m, before := g.member(step), s.view(g)
	if m.joining != nil || m.session >= brief || !slices.Contains(before.ids, m.id) {
		return
	}
	s.checkTimer(g.name + m.name)
	delete(s.timers, g.name+m.name)
	s.until("the end of a member's session", func() bool { return !slices.Contains(s.view(g).ids, m.id) })
	s.dropped(g, before)
}

// describeGroups: group.
func (s *session) describeGroups(step Step) {
	s.show(s.ask(&kmsg.DescribeGroupsRequest{Version: versionOf(step, 6), Groups: []string{s.group(step).name}}))
	list := s.ask(&kmsg.ListGroupsRequest{Version: min(versionOf(step, 5), 5)}).(*kmsg.ListGroupsResponse)
	list.Groups = slices.DeleteFunc(list.Groups, func(g kmsg.ListGroupsResponseGroup) bool { return !strings.HasPrefix(g.Group, s.prefix) })
	s.show(list)
}

// deleteGroup: group.
func (s *session) deleteGroup(step Step) {
	s.show(s.ask(&kmsg.DeleteGroupsRequest{Version: versionOf(step, 2), Groups: []string{s.group(step).name}}))
}

func (s *session) removeGroup(name string) {
	g := s.groups[name]
	for _, m := range g.members {
		if m.consumer != nil {
			m.generation = -1
			s.beat(m, m.heartbeatRequest(g))
		}
	}
	for _, id := range s.view(g).ids {
		s.ask(&kmsg.LeaveGroupRequest{Group: g.name, MemberID: id})
	}
	s.ask(&kmsg.DeleteGroupsRequest{Groups: []string{g.name}})
}
