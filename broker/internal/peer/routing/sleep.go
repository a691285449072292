package routing

import (
	"github.com/trunkline/trunkline/broker/internal/cluster/controller"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// Sleep is the part of controller.Controller that deals with sleeping replicas.
type Sleep interface {
	Wake(...protocol.TopicPartition) error
	WakeForLookup(protocol.TopicPartition) error
	AwaitWake(protocol.TopicPartition)
	Remind(protocol.TopicPartition) (sleeps bool)
	Sleeping(protocol.TopicPartition) (controller.Asleep, bool)
}

// Wake is [controller.Controller.Wake]. A request for many partitions calls it first, so that they wake together.
func (b *Cluster) Wake(tps ...protocol.TopicPartition) error {
	if b.Sleep == nil {
		return nil
	}
	return b.Sleep.Wake(tps...)
}

// AwaitWake is [controller.Controller.AwaitWake].
func (b *Cluster) AwaitWake(tp protocol.TopicPartition) {
	if b.Sleep != nil {
		b.Sleep.AwaitWake(tp)
	}
}

// WakeForLookup is [controller.Controller.WakeForLookup].
func (b *Cluster) WakeForLookup(tp protocol.TopicPartition) error {
	if b.Sleep == nil {
		return nil
	}
	return b.Sleep.WakeForLookup(tp)
}

// WakeTopic is Wake for all partitions of a topic.
func (b *Cluster) WakeTopic(id protocol.TopicID) error {
	t, _ := b.Meta.Topic(id)
	tps := make([]protocol.TopicPartition, len(t.Partitions))
	for i := range tps {
		tps[i] = protocol.TopicPartition{Topic: id, Partition: protocol.Partition(i)}
	}
	return b.Wake(tps...)
}

// Remind is [controller.Controller.Remind].
func (b *Cluster) Remind(tp protocol.TopicPartition) {
	if b.Sleep != nil {
		b.Sleep.Remind(tp)
	}
}

// Sleeping returns the local replica of a partition if it sleeps.
func (b *Cluster) Sleeping(tp protocol.TopicPartition) (SleepingReplica, bool) {
	if b.Sleep == nil {
		return SleepingReplica{}, false
	}
	s, ok := b.Sleep.Sleeping(tp)
	return SleepingReplica{s, b.Self}, ok
}

// SleepingReplica describes a sleeping replica as if it ran.
type SleepingReplica struct {
	controller.Asleep
	Self protocol.BrokerID
}

// State is [Partition.State].
func (r SleepingReplica) State() wire.PartitionState {
	keys := r.KeySummary()
	return wire.PartitionState{
		Leader: r.Leader, Epoch: r.Epoch, Leading: r.Leader == r.Self, Start: r.Start, Next: r.Next, Applied: r.Applied(),
		Bytes: r.LogBytes + keys.Bytes, Keys: keys.Keys, KeyBytes: keys.Bytes, Skipped: wire.NewSkipped(r.Skipped), Hold: r.Hold,
	}
}
