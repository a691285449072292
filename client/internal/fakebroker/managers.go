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

// levelWorkQueues is the first cluster level that has shared subscriptions.
const levelWorkQueues protocol.Level = 5

// managers serve the subscriptions and key streams of one node, from its start until it is killed. They lock Cluster.mu to reach the
// partitions, so they must be called without it.
type managers struct {
	feed       *consume.Manager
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
	m.feed = consume.New(consume.Config{
		Partitions:      c.partitionCount,
		Partition:       func(tp protocol.TopicPartition) (consume.Partition, bool) { return c.replica(id, tp) },
		CheckFilters:    c.checkFilters,
		CheckSafeguards: c.checkSafeguards,
		MaxConsumers:    c.cfg.MaxConsumers,
		MaxGrace:        cmp.Or(c.cfg.MaxGrace, math.MaxInt64),
		AckInterval:     time.Nanosecond, // a commit costs nothing here, so acknowledgements need no batching
	})
	m.queues = queue.New(queue.Config{
		Partitions: c.partitionCount,
		Partition:  func(tp protocol.TopicPartition) (queue.Partition, bool) { return c.replica(id, tp) },
		TopicName:  c.topicName,
		ResolveOffset: func(p queue.Partition, from wire.From) (protocol.Offset, error) {
			return consume.ResolveOffset(p.(replica), from)
		},
		Consumers: func(tp protocol.TopicPartition, subscription string) []string {
			_, names := m.feed.Consumers(tp, subscription)
			return names
		},
		CheckEnabled:    c.checkWorkQueues,
		CheckExtended:   c.checkFilters, // both need the same level
		CheckSafeguards: c.checkSafeguards,
		QueueRetention:  c.hasQueueRetention,
		Publisher:       courier{c},
		MaxBatchBytes:   int(c.cfg.MaxBatchBytes),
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
	m.feed.Close()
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
			m.feed.BecameLeader(p.tp)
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

func (c *Cluster) checkWorkQueues() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.cfg.Unfinalized && c.level < levelWorkQueues {
		return protocol.Errorf(protocol.CodeUnsupported, "the cluster is at level %d", c.level)
	}
	return nil
}

func (c *Cluster) checkFilters() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.cfg.Unfinalized && c.level < levelKeys {
		return protocol.Errorf(protocol.CodeUnsupported, "key filters need level %d, but the cluster is at level %d", levelKeys, c.level)
	}
	return nil
}

func (c *Cluster) checkSafeguards() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.cfg.Unfinalized && c.level <= levelKeys {
		return protocol.Errorf(protocol.CodeUnsupported, "the cluster is at level %d", c.level)
	}
	return nil
}

func (c *Cluster) hasQueueRetention(id protocol.TopicID) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.topic(id).config.QueueRetention
}
