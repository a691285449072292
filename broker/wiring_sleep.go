package broker

import (
	"github.com/trunkline/trunkline/broker/internal/cluster/controller"
	"github.com/trunkline/trunkline/broker/internal/peer/routing"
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
		InUse: func(topic protocol.TopicID) bool { return b.backend.InUse(topic) }, // The controller starts after the backend.
	}
}

// sleepingReplicas returns the local replicas that sleep, as lists and metrics see them.
func (b *Broker) sleepingReplicas() []routing.SleepingReplica {
	all := b.controller.AllSleeping()
	out := make([]routing.SleepingReplica, len(all))
	for i, s := range all {
		out[i] = routing.SleepingReplica{Asleep: s, Self: b.cfg.Broker}
	}
	return out
}
