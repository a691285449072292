package feed

import (
	"time"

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
		m: m, name: j.Consumer, end: noEnd, positions: j.Positions, instance: j.Instance, since: time.Now(),
		wake: make(chan struct{}, 1), gauge: m.metrics.members,
	}
	key := rosterKey{j.Topic, j.Subscription}
	m.mu.Lock()
	if m.closed {
		m.mu.Unlock()
		return nil, errClosed()
	}
	r := m.roster(key)
	c.mode = membership{roster: r}
	err := r.add(c, j.Again, m.cfg.MaxConsumers)
	m.dropRoster(r)
	m.mu.Unlock()
	if err != nil {
		return nil, err
	}
	c.gauge.Inc()
	c.send(func(s Sink) { s.Share(&wire.Share{}) }) // it is accepted
	// Whatever begins to be led from here on finds c on the roster.
	for p := range m.cfg.Partitions(j.Topic) {
		m.gather(r, protocol.Partition(p), c)
	}
	return c, nil
}

// BecameLeader tells that this broker has begun to lead a partition: the members of its topic's subscriptions are candidates for it.
func (m *Manager) BecameLeader(tp protocol.TopicPartition) {
	m.mu.Lock()
	rosters := make([]*roster, 0, len(m.rosters[tp.Topic]))
	for _, r := range m.rosters[tp.Topic] {
		rosters = append(rosters, r)
	}
	m.mu.Unlock()
	for _, r := range rosters {
		m.gather(r, tp.Partition, nil)
	}
}

// gather has the group of a partition that is led here look at the members again, and begins it if there is none. It tells c, or
// all members if that is nil, whether the subscription has a cursor.
func (m *Manager) gather(r *roster, n protocol.Partition, c *Consumer) {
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
		r.positioned(n, c)
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	key := groupKey{tp, r.key.subscription}
	if _, taken := m.reserved[key]; taken || m.closed || isClosed(lost) || r.empty() {
		return
	}
	now := time.Now()
	m.group(key, p, lost, now).welcome(c, now)
}

// membership is told of its share of a subscription.
type membership struct {
	noCursor
	roster *roster
}

func (s membership) leave(c *Consumer) {
	c.m.quit(s.roster, c)
	c.leave()
}

// quit ends a membership.
func (m *Manager) quit(r *roster, c *Consumer) {
	if !r.remove(c) {
		return
	}
	key := r.key
	partitions, now := m.cfg.Partitions(key.topic), time.Now()
	m.mu.Lock()
	defer m.mu.Unlock()
	for p := range partitions {
		if g := m.groups[groupKey{protocol.TopicPartition{Topic: key.topic, Partition: protocol.Partition(p)}, key.subscription}]; g != nil {
			g.welcome(nil, now) // it may come back at once: then nobody else's partitions were moved
		}
	}
	m.dropRoster(r)
}

// disband ends the memberships of a topic that was deleted. Whoever has no partition would not hear of it otherwise.
func (m *Manager) disband(topic protocol.TopicID) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, r := range m.rosters[topic] {
		r.end(protocol.Errorf(protocol.CodeTopicNotFound, "topic %d was deleted", topic))
		m.dropRoster(r)
	}
}

// roster returns that of a subscription, a new one if there is none; mu is held.
func (m *Manager) roster(key rosterKey) *roster {
	r := m.rosters[key.topic][key.subscription]
	if r == nil {
		r = &roster{key: key, joined: make(map[string]*Consumer)}
		if m.rosters[key.topic] == nil {
			m.rosters[key.topic] = make(map[string]*roster)
		}
		m.rosters[key.topic][key.subscription] = r
	}
	return r
}

// dropRoster forgets a roster that nobody uses; mu is held.
func (m *Manager) dropRoster(r *roster) {
	if r.groups > 0 || !r.empty() || m.rosters[r.key.topic][r.key.subscription] != r {
		return
	}
	delete(m.rosters[r.key.topic], r.key.subscription)
	if len(m.rosters[r.key.topic]) == 0 {
		delete(m.rosters, r.key.topic)
	}
}
