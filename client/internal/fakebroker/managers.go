package fakebroker

import (
	"cmp"
	"math"
	"sync"
	"time"

	"github.com/trunkline/trunkline/internal/engine/consume"
	"github.com/trunkline/trunkline/internal/engine/keyserver"
	"github.com/trunkline/trunkline/internal/engine/queue"
	"github.com/trunkline/trunkline/internal/engine/responders"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// The cluster levels of release 0.4 and of this release.
const (
	levelSafeguards protocol.Level = 9
	levelNewest     protocol.Level = 10
)

// managers serve the subscriptions and key streams of one node, from its start until it is killed. They lock Cluster.mu
// to reach the partitions, so they must be called without it.
type managers struct {
	consumers  *consume.Manager
	queues     *queue.Manager
	responders responders.Tracker
	keys       *keyserver.Manager

	closed        bool // guarded by Cluster.mu
	notifications sync.WaitGroup
}

// startManagers gives a node new managers, unless it has running ones. Like a restarted broker, they know only what
// the partitions have committed.
func (c *Cluster) startManagers(id protocol.BrokerID) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if m := c.managers[id]; m != nil && !m.closed {
		return
	}
	m := &managers{keys: keyserver.New(keyserver.Config{})}
	m.consumers = consume.New(consume.Config{
		Partitions:   c.partitionCount,
		Partition:    func(tp protocol.TopicPartition) (consume.Partition, bool) { return c.replica(id, tp) },
		MaxConsumers: c.cfg.MaxConsumers,
		MaxGrace:     cmp.Or(c.cfg.MaxGrace, math.MaxInt64),
		AckInterval:  time.Nanosecond, // a commit costs nothing here, so acknowledgements need no batching
	})
	m.queues = queue.New(queue.Config{
		Partitions: c.partitionCount,
		Partition:  func(tp protocol.TopicPartition) (queue.Partition, bool) { return c.replica(id, tp) },
		TopicName:  c.topicName,
		ResolveOffset: func(p queue.Partition, from wire.From) (protocol.Offset, error) {
			return consume.ResolveOffset(p.(replica), from)
		},
		Consumers: func(tp protocol.TopicPartition, subscription string) []string {
			_, names := m.consumers.Consumers(tp, subscription)
			return names
		},
		QueueRetention:     c.hasQueueRetention,
		Publisher:          publisher{c},
		DefaultDeadLetters: publisher{c},
		MaxBatchBytes:      int(c.cfg.MaxBatchBytes),
	})
	c.managers[id] = m
	for _, t := range c.topics {
		for _, p := range t.parts {
			if p.leader == id {
				p.notifyLeader()
			}
		}
	}
}

// stopManagers closes the managers of a node and waits for their goroutines.
func (c *Cluster) stopManagers(id protocol.BrokerID) {
	c.mu.Lock()
	m := c.managers[id]
	m.closed = true
	c.mu.Unlock()
	m.notifications.Wait()
	m.consumers.Close()
	m.queues.Close()
	m.keys.Close()
}

// notify runs f in the background, because its caller holds Cluster.mu.
func (m *managers) notify(f func()) {
	if !m.closed {
		m.notifications.Go(f)
	}
}

// notifyLeader tells the managers of the partition's leader to serve it. The caller holds Cluster.mu.
func (p *partition) notifyLeader() {
	if m := p.c.managers[p.leader]; m != nil {
		m.responders.BecameLeader(p.tp, p.st.Epoch)
		r := replica{p, p.leader}
		m.notify(func() {
			m.keys.BecameLeader(p.tp, r)
			m.consumers.BecameLeader(p.tp)
			m.queues.BecameLeader(p.tp)
		})
	}
}

// partitionCount returns 0 for an unknown topic.
func (c *Cluster) partitionCount(id protocol.TopicID) int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.topic(id).parts)
}

func (c *Cluster) topicName(id protocol.TopicID) string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.topic(id).name
}

// require refuses a feature, named in the plural, below a level. The caller holds mu.
func (c *Cluster) require(level protocol.Level, features string) error {
	if c.level >= level {
		return nil
	}
	return protocol.Errorf(protocol.CodeUnsupported,
		"%s need level %d, but the cluster is at level %d", features, level, c.level)
}

// levelCheck returns require as a function that locks mu.
func (c *Cluster) levelCheck(level protocol.Level, features string) func() error {
	return func() error {
		c.mu.Lock()
		defer c.mu.Unlock()
		return c.require(level, features)
	}
}

func (c *Cluster) hasQueueRetention(id protocol.TopicID) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.topic(id).config.QueueRetention
}
