package backend

import (
	"sync"

	"github.com/trunkline/trunkline/broker/internal/monitor/backlog"
	"github.com/trunkline/trunkline/broker/internal/peer/routing"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// openReads counts the streams on this broker that wait for records or keys. Their clients would open them again at once,
// so they keep their replicas awake. A produce stream does not, because it waits for its client.
type openReads struct {
	mu     sync.Mutex
	counts map[protocol.TopicPartition]int
}

// allPartitions is the partition of a stream that concerns a whole topic.
const allPartitions = protocol.MaxPartitions

func (o *openReads) add(tp protocol.TopicPartition, delta int) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.counts == nil {
		o.counts = map[protocol.TopicPartition]int{}
	}
	o.counts[tp] += delta
	if o.counts[tp] == 0 {
		delete(o.counts, tp)
	}
}

// InUse reports whether a consumer, reader, key stream or worker of a partition is connected to this broker.
func (b *Backend) InUse(tp protocol.TopicPartition) bool {
	b.reads.mu.Lock()
	reads := b.reads.counts[tp] + b.reads.counts[protocol.TopicPartition{Topic: tp.Topic, Partition: allPartitions}]
	b.reads.mu.Unlock()
	if reads > 0 {
		return true
	}
	for name := range b.registry.Shared(tp.Topic) { // The workers of MQTT have no stream.
		if len(b.queues.Workers(tp.Topic, name)) > 0 {
			return true
		}
	}
	return false
}

// OnSleep calls f if the producer's partition goes to sleep before stop is called. The stream is then of no more use.
func (pr *Producer) OnSleep(f func()) (stop func() bool) {
	r, ok := pr.part.(routing.Replica)
	if !ok {
		return func() bool { return false }
	}
	return r.AfterClose(func() {
		if _, sleeps := pr.p.b.cfg.Sleeping(pr.tp); sleeps {
			f()
		}
	})
}

// replicaView is what lists show of a replica, whether it runs or sleeps.
type replicaView interface {
	backlog.Log
	State() wire.PartitionState
}

// viewReplica does not wake the replica. It returns nil for one that is starting, because its figures are stale.
func (b *Backend) viewReplica(tp protocol.TopicPartition) (view replicaView, leads bool) {
	b.cfg.AwaitWake(tp) // Lists would otherwise lack the partition whenever it wakes.
	if part, ok := b.cfg.Partitions.Partition(tp); ok && part.Ready() == nil {
		_, _, leads = part.Leading()
		return part, leads
	}
	if s, sleeps := b.cfg.Sleeping(tp); sleeps {
		return s, s.Leader == b.cfg.Self
	}
	return nil, false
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
