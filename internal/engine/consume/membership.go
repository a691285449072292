package consume

import (
	"maps"
	"slices"
	"time"

	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// Join begins a membership stream: the consumer is a candidate for every partition of the topic that this broker leads, now or
// later, and is told which of them to open. The caller must Close the consumer.
func (m *Manager) Join(j *wire.Join) (*Consumer, error) {
	if err := checkNames(j.Subscription, j.Consumer); err != nil {
		return nil, err
	}
	c := &Consumer{
		m: m, name: j.Consumer, end: noEnd, wantsCursors: j.Positions, instance: j.Instance, joinedAt: time.Now(),
		wake: make(chan struct{}, 1), gauge: m.metrics.members,
	}
	key := subscriptionKey{j.Topic, j.Subscription}
	m.mu.Lock()
	if m.closed {
		m.mu.Unlock()
		return nil, errClosed()
	}
	r := m.memberList(key)
	c.mode = membership{members: r}
	err := r.add(c, j.Again, m.cfg.MaxConsumers)
	m.removeMemberList(r)
	m.mu.Unlock()
	if err != nil {
		return nil, err
	}
	c.gauge.Inc()
	// Whatever begins to be led from here on finds c in the member list.
	for p := range m.cfg.Partitions(j.Topic) {
		m.notifyGroup(r, protocol.Partition(p), c)
	}
	c.acceptJoin()
	return c, nil
}

// BecameLeader makes the members of a topic's subscriptions candidates for a partition that this broker has begun to
// lead.
func (m *Manager) BecameLeader(tp protocol.TopicPartition) {
	m.mu.Lock()
	lists := slices.Collect(maps.Values(m.memberLists[tp.Topic]))
	m.mu.Unlock()
	for _, r := range lists {
		m.notifyGroup(r, tp.Partition, nil)
	}
}

// notifyGroup reports a change of the members to the group of a partition led here, creating the group if necessary. If
// the subscription has a cursor, it announces that to c, or to all members if c is nil.
func (m *Manager) notifyGroup(r *memberList, n protocol.Partition, c *Consumer) {
	tp := protocol.TopicPartition{Topic: r.key.topic, Partition: n}
	p, ok := m.cfg.Partition(tp)
	if !ok {
		return
	}
	_, lost, leads := p.Leading()
	if !leads {
		return
	}
	if _, known := p.Cursor(r.key.subscription); known {
		r.announceCursor(n, c)
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	key := groupKey{tp, r.key.subscription}
	if _, taken := m.reserved[key]; taken || m.closed || wait.IsClosed(lost) || r.empty() {
		return
	}
	now := time.Now()
	m.group(key, p, lost, now).membersChanged(c, now)
}

// membership is told of its share of a subscription.
type membership struct {
	noCursor
	members *memberList
}

func (s membership) leave(c *Consumer) {
	c.m.removeMember(s.members, c)
	c.leave()
}

// removeMember ends a membership.
func (m *Manager) removeMember(r *memberList, c *Consumer) {
	if !r.remove(c) {
		return
	}
	key := r.key
	partitions, now := m.cfg.Partitions(key.topic), time.Now()
	m.mu.Lock()
	defer m.mu.Unlock()
	for p := range partitions {
		if g := m.groups[groupKey{protocol.TopicPartition{Topic: key.topic, Partition: protocol.Partition(p)}, key.subscription}]; g != nil {
			g.membersChanged(nil, now) // it may come back at once: then nobody else's partitions were moved
		}
	}
	m.removeMemberList(r)
}

// endMemberships ends the memberships of a deleted topic. A member without a partition would not learn of the deletion
// otherwise.
func (m *Manager) endMemberships(topic protocol.TopicID) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, r := range m.memberLists[topic] {
		r.endAll(protocol.Errorf(protocol.CodeTopicNotFound, "topic %d was deleted", topic))
		m.removeMemberList(r)
	}
}

// memberList returns the member list of a subscription, creating it if necessary; mu is held.
func (m *Manager) memberList(key subscriptionKey) *memberList {
	r := m.memberLists[key.topic][key.subscription]
	if r == nil {
		r = &memberList{key: key, joined: make(map[string]*Consumer)}
		if m.memberLists[key.topic] == nil {
			m.memberLists[key.topic] = make(map[string]*memberList)
		}
		m.memberLists[key.topic][key.subscription] = r
	}
	return r
}

// removeMemberList drops a member list if it is unused; mu is held.
func (m *Manager) removeMemberList(r *memberList) {
	if r.groups > 0 || !r.empty() || m.memberLists[r.key.topic][r.key.subscription] != r {
		return
	}
	delete(m.memberLists[r.key.topic], r.key.subscription)
	if len(m.memberLists[r.key.topic]) == 0 {
		delete(m.memberLists, r.key.topic)
	}
}
