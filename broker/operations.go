package broker

import (
	"context"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// operations implements backend.Operations. It is a type of its own because the methods check no rights, and must not
// become part of the public API of Broker.
type operations struct{ b *Broker }

func (o operations) Status() wire.ClusterStatus { return o.b.status() }
func (o operations) Plan() wire.ClusterPlan     { return o.b.plan() }
func (o operations) Quarters() []wire.Quarter   { return o.b.quarters.Quarters() }

func (o operations) TopicStats(r *wire.ListTopicStats, visible func(topic string) bool) *wire.TopicStatsList {
	return o.b.topicStats.List(r, visible)
}

func (o operations) History(r *wire.ReadHistory) *wire.History { return o.b.topicStats.History(r) }

func (o operations) VerifyReplicas(ctx context.Context, topic string) (*wire.ReplicaReports, error) {
	return o.b.verifyReplicas(ctx, topic)
}

func (o operations) KeepReplica(ctx context.Context, tp protocol.TopicPartition, keep protocol.BrokerID) error {
	return o.b.keepReplica(ctx, tp, keep)
}

func (o operations) RecoverCluster(ctx context.Context, r *wire.RecoverCluster) (*wire.RecoverClusterOK, error) {
	return o.b.recovery.RecoverMajority(ctx, r)
}

func (o operations) RaiseLevel(ctx context.Context, level protocol.Level) (protocol.Level, error) {
	return o.b.members.RaiseLevel(ctx, level)
}

func (o operations) ResumeRetention(ctx context.Context) error { return o.b.meta.ResumeRetention(ctx) }

func (o operations) CheckAccessOff(ctx context.Context) error { return o.b.checkAccessOff(ctx) }
