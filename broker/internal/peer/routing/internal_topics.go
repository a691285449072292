package routing

import (
	"github.com/trunkline/trunkline/internal/engine/access"
	"github.com/trunkline/trunkline/internal/engine/coordinator"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// InternalTopic returns the internal topic with a name, or nil.
func (b *Cluster) InternalTopic(name string) *wire.TopicInfo {
	if t := b.Meta.Metadata().Topic(name); t != nil && access.IsInternalTopic(t) {
		return t
	}
	return nil
}

// InternalReplicas returns a function that finds the local replicas of an internal topic, for its coordinator.
func (b *Cluster) InternalReplicas(name string) func(protocol.Partition) (coordinator.Partition, bool) {
	return func(p protocol.Partition) (coordinator.Partition, bool) {
		if t := b.InternalTopic(name); t != nil {
			return b.Partitions.Partition(protocol.TopicPartition{Topic: t.ID, Partition: p})
		}
		return nil, false
	}
}
