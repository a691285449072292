package backendtest

import (
	"context"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// Membership is a [backend.Membership] whose zero value admits clients at once.
type Membership struct{ Unsure bool }

func (Membership) CheckFounded() error               { return nil }
func (Membership) AwaitRights(context.Context) error { return nil }
func (Membership) RightsOutdated() bool              { return false }
func (m Membership) AccessUnknown() bool             { return m.Unsure }

// Replication is a [backend.Replication] that knows nothing of followers.
type Replication struct {
	ReadsAnywhere bool // ReadReplica chooses the first candidate
}

func (Replication) InSync(protocol.TopicPartition) (inSync, voters int, ok bool) { return 0, 0, false }
func (Replication) Copies(protocol.TopicPartition) (count func() int, ok bool)   { return nil, false }

func (r Replication) ReadReplica(_ protocol.TopicPartition, candidates []protocol.BrokerID) protocol.BrokerID {
	if r.ReadsAnywhere {
		return candidates[0]
	}
	return 0
}

// Operations is a [backend.Operations] with fixed answers.
type Operations struct{}

func (Operations) Status() wire.ClusterStatus { return wire.ClusterStatus{Broker: 1, Cluster: "test"} }
func (Operations) Plan() wire.ClusterPlan     { return wire.ClusterPlan{Broker: 1, LeftOut: 3} }
func (Operations) Quarters() []wire.Quarter   { return nil }

func (Operations) TopicStats(*wire.ListTopicStats, func(string) bool) *wire.TopicStatsList {
	return &wire.TopicStatsList{}
}

func (Operations) History(*wire.ReadHistory) *wire.History { return &wire.History{} }

func (Operations) VerifyReplicas(context.Context, string) (*wire.ReplicaReports, error) {
	return &wire.ReplicaReports{}, nil
}

func (Operations) KeepReplica(context.Context, protocol.TopicPartition, protocol.BrokerID) error {
	return nil
}

func (Operations) RecoverCluster(context.Context, *wire.RecoverCluster) (*wire.RecoverClusterOK, error) {
	return &wire.RecoverClusterOK{}, nil
}

func (Operations) ResumeRetention(context.Context) error { return nil }

func (Operations) RaiseLevel(_ context.Context, level protocol.Level) (protocol.Level, error) {
	if level > 2 {
		return 0, protocol.Errorf(protocol.CodeInvalidRequest, "broker 1 understands level 2")
	}
	return 2, nil
}

func (Operations) CheckAccessOff(context.Context) error { return nil }
