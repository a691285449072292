package backend

import (
	"context"

	"github.com/trunkline/trunkline/broker/internal/kafkagroup"
	"github.com/trunkline/trunkline/broker/internal/kafkagroup/grouprecord"
	"github.com/trunkline/trunkline/internal/engine/catalog"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

func (b *Backend) newGroups() *kafkagroup.Coordinator {
	return kafkagroup.New(kafkagroup.Config{
		Now: b.cfg.Steady, TransactionTime: b.cfg.TransactionTime, Log: b.cfg.Log, Timeouts: b.cfg.GroupTimeouts,
		Partition: b.cfg.InternalReplicas(protocol.GroupsTopic), Budgets: b.cfg.Budgets, RetentionPaused: b.cfg.RetentionPaused,
		Metadata: func() catalog.Catalog { return b.cfg.Meta.Metadata() },
		TopicName: func(id protocol.TopicID) string {
			if t, known := b.cfg.Meta.Topic(id); known || b.cfg.Meta.Deleted(id) {
				return t.Name
			}
			return placeholderName(id)
		},
	})
}

// groupsTopic returns the groups topic, or nil.
func (c *Config) groupsTopic() *wire.TopicInfo { return c.InternalTopic(protocol.GroupsTopic) }

// FindCoordinator returns the broker that coordinates a group. It creates the groups topic if there is none yet, and
// waits briefly for an election.
func (p *Principal) FindCoordinator(ctx context.Context, name string) (_ wire.BrokerInfo, err error) {
	defer p.auditGroupRefusal("find_coordinator", name, &err)
	if _, err := p.groupReader(name); err != nil {
		return wire.BrokerInfo{}, err
	}
	return p.b.findCoordinator(ctx, protocol.GroupsTopic, grouprecord.PartitionOf(name))
}

// UnsettledGroups is [kafkagroup.Coordinator.Unsettled].
func (b *Backend) UnsettledGroups() []kafkagroup.Unsettled { return b.groups.Unsettled() }
