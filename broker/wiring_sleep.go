package broker

import (
	"github.com/trunkline/trunkline/broker/internal/cluster/controller"
	"github.com/trunkline/trunkline/protocol"
)

// maxEagerReplicas is up to how many replicas a broker starts new ones at once, so that their first requests do not wait.
const maxEagerReplicas = 1000

func (b *Broker) sleepConfig() controller.SleepConfig {
	eager := min(maxEagerReplicas, b.budgets.awakeLimit(0).Replicas/2)
	if b.cfg.machine.BeginAsleep {
		eager = 0
	}
	return controller.SleepConfig{
		After: b.cfg.Topics.SleepAfter, MaxEager: eager, MaxAwake: b.budgets.awakeLimit, DeadFor: b.deadFor,
		InUse: func(tp protocol.TopicPartition) bool { return b.backend.InUse(tp) }, // The controller starts after the backend.
	}
}
