package backend

import (
	"sync"

	"github.com/trunkline/trunkline/broker/internal/monitor/backlog"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// openReads counts by topic the streams on this broker that wait for records or keys. Their clients would open them again
// at once, so they keep the topic's replicas awake. A produce stream does not, because it waits for its client.
type openReads struct {
	mu     sync.Mutex
	counts map[protocol.TopicID]int
}

func (o *openReads) add(topic protocol.TopicID, delta int) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.counts == nil {
		o.counts = map[protocol.TopicID]int{}
	}
	if o.counts[topic] += delta; o.counts[topic] == 0 {
		delete(o.counts, topic)
	}
}

// InUse reports whether a consumer, reader, key stream or worker of a topic is connected to this broker.
func (b *Backend) InUse(topic protocol.TopicID) bool {
	for name := range b.registry.Shared(topic) { // Those of MQTT have no stream.
		if len(b.queues.Workers(topic, name)) > 0 {
			return true
		}
	}
	b.reads.mu.Lock()
	defer b.reads.mu.Unlock()
	return b.reads.counts[topic] > 0
}

// replicaView is what lists show of a replica, whether it runs or sleeps.
type replicaView interface {
	backlog.Log
	State() wire.PartitionState
}

// viewReplica does not wake the replica. It reports false for one that is starting, because its figures are stale.
func (b *Backend) viewReplica(tp protocol.TopicPartition) (replicaView, bool) {
	if part, ok := b.cfg.Partitions.Partition(tp); ok {
		return part, part.Ready() == nil
	}
	return b.cfg.Sleeping(tp)
}

// Wakeup collects the partitions of a request, so that those that sleep wake together instead of one after the other.
// The zero value is empty.
type Wakeup struct {
	b   *Backend
	tps []protocol.TopicPartition
}

// Read adds a partition that the client may read.
func (w *Wakeup) Read(r *TopicReader, p protocol.Partition) {
	w.b, w.tps = r.request.p.b, append(w.tps, protocol.TopicPartition{Topic: r.topic.ID, Partition: p})
}

// Write adds a partition to which the client may publish.
func (w *Wakeup) Write(to Destination) {
	w.b, w.tps = to.Topic.request.p.b, append(w.tps, protocol.TopicPartition{Topic: to.Topic.topic.ID, Partition: to.Partition})
}

// Wait wakes the partitions. The request reports those that stay asleep when it comes to them.
func (w *Wakeup) Wait() {
	if len(w.tps) > 1 {
		_ = w.b.cfg.Wake(w.tps...)
	}
}
