package cluster

import (
	"cmp"
	"slices"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// Image is what is known of the brokers and of the topics in use. It never changes.
type Image struct {
	Version uint64 // of Brokers
	Brokers []wire.BrokerInfo
	byName  map[string]*wire.TopicInfo // its leaders are outdated; use Cluster.Leader
	byID    map[protocol.TopicID]*wire.TopicInfo
}

// formed reports whether the image, which may be nil, describes a cluster. One without brokers comes from a broker that
// has no metadata yet.
func (i *Image) formed() bool { return i != nil && len(i.Brokers) > 0 }

// Topic finds a topic by name.
func (i *Image) Topic(name string) (*wire.TopicInfo, bool) {
	t, ok := i.byName[name]
	return t, ok
}

// TopicByID finds a topic by identity.
func (i *Image) TopicByID(id protocol.TopicID) (*wire.TopicInfo, bool) {
	t, ok := i.byID[id]
	return t, ok
}

// Has reports whether the partition exists.
func (i *Image) Has(tp protocol.TopicPartition) bool {
	t, ok := i.byID[tp.Topic]
	return ok && int(tp.Partition) < len(t.Partitions)
}

// broker finds a broker.
func (i *Image) broker(id protocol.BrokerID) (*wire.BrokerInfo, bool) {
	for b := range i.Brokers {
		if i.Brokers[b].ID == id {
			return &i.Brokers[b], true
		}
	}
	return nil, false
}

// lists reports whether an address is a broker's own. The image may be nil.
func (i *Image) lists(addr string) bool {
	return i != nil && slices.ContainsFunc(i.Brokers, func(b wire.BrokerInfo) bool { return b.Listen == addr })
}

// Leader identifies the leader of a partition. Broker is 0 if it is unknown.
type Leader struct {
	Broker protocol.BrokerID
	Epoch  protocol.Epoch
	// AnyReplica is set only for a [Session]. Broker is then to serve it from its own replica, and need not lead.
	AnyReplica bool
	// With Follow.Nearest and AnyReplica, one of these is set. Current makes the session ask for a replica that keeps
	// up with its leader. Stale says that all replicas in reach have refused that.
	Current, Stale bool
}

// leaderEntry holds one partition's leader, and wakes those who wait for the next. Guarded by Cluster.mu.
type leaderEntry struct {
	Leader
	changed chan struct{} // closed and replaced at each change
}

// Leader returns the leader of a partition and a channel that is closed when another one is known.
func (c *Cluster) Leader(tp protocol.TopicPartition) (Leader, <-chan struct{}) {
	c.mu.Lock()
	defer c.mu.Unlock()
	e := c.leaderEntry(tp)
	return e.Leader, e.changed
}

// LeaderID returns the broker that leads a partition, or 0 if none is known.
func (c *Cluster) LeaderID(tp protocol.TopicPartition) protocol.BrokerID {
	c.mu.Lock()
	defer c.mu.Unlock()
	if e, ok := c.leaders[tp]; ok {
		return e.Broker
	}
	return 0
}

func (c *Cluster) leaderEntry(tp protocol.TopicPartition) *leaderEntry {
	e, ok := c.leaders[tp]
	if !ok {
		e = &leaderEntry{changed: make(chan struct{})}
		c.leaders[tp] = e
	}
	return e
}

// Observe records a leader. It ignores an older epoch, and the absence of a leader.
func (c *Cluster) Observe(tp protocol.TopicPartition, l Leader) {
	c.mu.Lock()
	changed := c.observe(tp, l)
	c.mu.Unlock()
	if changed && c.cfg.Hooks.LeaderChanged != nil {
		c.cfg.Hooks.LeaderChanged(tp, l)
	}
}

func (c *Cluster) observe(tp protocol.TopicPartition, l Leader) bool {
	if l.Broker == 0 || c.image == nil || c.image.byID[tp.Topic] == nil {
		return false // brokers send the leaders when a topic comes into use
	}
	e := c.leaderEntry(tp)
	// A sleeping partition gets no new epoch when its leader dies, but brokers name another one to ask.
	known, listed := c.image.broker(e.Broker)
	down := e.Broker == 0 || listed && !known.Alive
	replaces := down && l.Broker != e.Broker
	if l.Epoch < e.Epoch || l.Epoch == e.Epoch && !replaces {
		return false
	}
	e.Leader = l
	close(e.changed)
	e.changed = make(chan struct{})
	return true
}

// Newer returns the leader of a partition, if that is a newer one than l.
func (c *Cluster) Newer(tp protocol.TopicPartition, l Leader) Leader {
	c.mu.Lock()
	defer c.mu.Unlock()
	if e, ok := c.leaders[tp]; ok && e.Epoch > l.Epoch {
		return e.Leader
	}
	return l
}

// apply merges a broker's metadata into the image.
func (c *Cluster) apply(m *wire.Metadata) {
	c.merge(&wire.MetadataChange{Version: m.Version, Topics: m.Topics, GoneTopics: m.Missing}, m)
}

// merge adopts whatever is newer than the image. It compares each topic separately, the brokers as a whole, and the
// leader of each partition. The argument image is nil for a change. Otherwise it lists all brokers, and all topics
// unless it says otherwise.
func (c *Cluster) merge(m *wire.MetadataChange, image *wire.Metadata) {
	c.mu.Lock()
	next := Image{}
	if c.image != nil {
		next = *c.image
	}
	news := c.image == nil
	if m.Version >= next.Version && (image != nil || len(m.Brokers)+len(m.GoneBrokers) > 0) {
		news, next.Version = true, m.Version
		if image != nil {
			next.Brokers = image.Brokers
		} else {
			next.Brokers = changed(next.Brokers, m)
		}
	} else if image == nil && len(m.Brokers) > 0 {
		news, next.Brokers = true, withLiveness(next.Brokers, m)
	}
	if c.learnTopics(m, image != nil && !image.Named) || news {
		c.renew(next)
	}
	var moved []wire.Leader
	for i := range m.Topics {
		moved = append(moved, c.observeAll(&m.Topics[i])...)
	}
	c.mu.Unlock()
	if c.cfg.Hooks.LeaderChanged == nil {
		return
	}
	for _, l := range moved {
		tp := protocol.TopicPartition{Topic: l.Topic, Partition: l.Partition}
		c.cfg.Hooks.LeaderChanged(tp, Leader{Broker: l.Leader, Epoch: l.Epoch})
	}
}

// renew publishes an image with these brokers and the topics in use. Called with mu held.
func (c *Cluster) renew(next Image) {
	next.byName = make(map[string]*wire.TopicInfo, len(c.topics))
	next.byID = make(map[protocol.TopicID]*wire.TopicInfo, len(c.topics))
	for name, t := range c.topics {
		if t.info != nil {
			next.byName[name], next.byID[t.info.ID] = t.info, t.info
		}
	}
	c.image = &next
	c.forget()
	c.reconcilePeers()
	close(c.imageChanged)
	c.imageChanged = make(chan struct{})
}

// changed returns the brokers after a change.
func changed(brokers []wire.BrokerInfo, m *wire.MetadataChange) []wire.BrokerInfo {
	next := slices.DeleteFunc(slices.Clone(brokers), func(b wire.BrokerInfo) bool {
		return slices.Contains(m.GoneBrokers, b.ID) || slices.ContainsFunc(m.Brokers, func(n wire.BrokerInfo) bool { return n.ID == b.ID })
	})
	next = append(next, m.Brokers...)
	slices.SortFunc(next, func(a, b wire.BrokerInfo) int { return cmp.Compare(a.ID, b.ID) })
	return next
}

// withLiveness returns the brokers with only the liveness of an older change applied. Liveness is the sender's current
// view, and is sent only once.
func withLiveness(brokers []wire.BrokerInfo, m *wire.MetadataChange) []wire.BrokerInfo {
	next := Image{Brokers: slices.Clone(brokers)}
	for _, told := range m.Brokers {
		if b, ok := next.broker(told.ID); ok {
			b.Alive = told.Alive
		}
	}
	return next.Brokers
}

// observeAll records the leaders of a topic, and returns those that are new. Called with mu held.
func (c *Cluster) observeAll(t *wire.TopicInfo) (news []wire.Leader) {
	for _, p := range t.Partitions {
		tp := protocol.TopicPartition{Topic: t.ID, Partition: p.Partition}
		if c.observe(tp, Leader{Broker: p.Leader, Epoch: p.Epoch}) {
			news = append(news, wire.Leader{Topic: t.ID, Partition: p.Partition, Leader: p.Leader, Epoch: p.Epoch})
		}
	}
	return news
}

// forget drops the leaders of topics that are deleted or no longer in use, and wakes their waiters.
func (c *Cluster) forget() {
	for tp, e := range c.leaders {
		if c.image.byID[tp.Topic] == nil {
			close(e.changed)
			delete(c.leaders, tp)
		}
	}
}

// Image returns the newest image, which names at least one broker once Open has returned, and a channel that is closed
// when there is a newer one.
func (c *Cluster) Image() (*Image, <-chan struct{}) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.image, c.imageChanged
}
