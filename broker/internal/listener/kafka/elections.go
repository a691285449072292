package kafka

import (
	"context"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

const (
	preferredElection, uncleanElection = 0, 1
	// electionPoll is how often a request looks whether a hand-over is complete.
	electionPoll = 20 * time.Millisecond
)

// electLeaders hands partitions over to their preferred leaders, and answers once those lead.
func (c *conn) electLeaders(ctx context.Context, req *kmsg.ElectLeadersRequest) *kmsg.ElectLeadersResponse {
	resp := req.ResponseKind().(*kmsg.ElectLeadersResponse)
	ctx, cancel := withAdminTimeout(ctx, min(req.TimeoutMillis, int32(alterTimeout.Milliseconds())))
	defer cancel()
	placer, refused := c.newPlacer(ctx)
	if refused == nil && req.ElectionType != preferredElection && req.ElectionType != uncleanElection {
		refused = refusef(kerr.InvalidRequest, "there is no election type %d", req.ElectionType)
	}
	resp.ErrorCode, _ = adminResult(refused)
	topics := req.Topics
	if topics == nil && refused == nil {
		topics = allElections(placer.topics)
	}
	c.awaitRunningElections(ctx, &placer, topics)
	group, brokers := newPartitionGroup(c), brokersByID(c.brokers())
	var outcomes []func()
	for _, t := range topics {
		results := make([]kmsg.ElectLeadersResponseTopicPartition, len(t.Partitions))
		resp.Topics = append(resp.Topics, kmsg.ElectLeadersResponseTopic{Topic: t.Topic, Partitions: results})
		for i, partition := range t.Partitions {
			r := &results[i]
			r.Partition = partition
			tp, p, err := placer.find(t.Topic, partition)
			if refused != nil {
				err = refused // version 0 has no other place for it
			} else if err == nil {
				p.Leader, p.Epoch = c.server.cfg.Leaders.Leader(tp)
				err = checkElection(p, req.ElectionType, brokers)
			}
			if r.ErrorCode, r.ErrorMessage = adminResult(err); err != nil {
				continue
			}
			epoch := p.Epoch // The request may name the partition again.
			group.run(&r.ErrorCode, nil, func() error { return placer.ElectPreferred(ctx, tp, epoch) })
			outcomes = append(outcomes, func() {
				if r.ErrorCode == 0 {
					r.ErrorCode, r.ErrorMessage = adminResult(c.server.awaitElection(ctx, tp, p.Replicas[0]))
				}
			})
		}
	}
	group.wait()
	for _, await := range outcomes {
		await()
	}
	for i := 0; i < len(resp.Topics) && req.Topics == nil; i++ {
		resp.Topics[i].Partitions = slices.DeleteFunc(resp.Topics[i].Partitions, func(r kmsg.ElectLeadersResponseTopicPartition) bool {
			return r.ErrorCode == kerr.ElectionNotNeeded.Code
		})
	}
	return resp
}

// awaitRunningElections waits briefly for the partitions without a leader, which may be new or in a hand-over.
func (c *conn) awaitRunningElections(ctx context.Context, placer *placer, topics []kmsg.ElectLeadersRequestTopic) {
	var leaderless []protocol.TopicPartition
	for _, t := range topics {
		for _, partition := range t.Partitions {
			if tp, p, err := placer.find(t.Topic, partition); err == nil && p.Leader == 0 {
				leaderless = append(leaderless, tp)
			}
		}
	}
	c.server.cfg.AwaitLeaders(ctx, minAdminTimeout/2, leaderless...)
}

func allElections(topics []wire.TopicInfo) []kmsg.ElectLeadersRequestTopic {
	all := make([]kmsg.ElectLeadersRequestTopic, len(topics))
	for i, t := range topics {
		all[i].Topic = t.Name
		for _, p := range t.Partitions {
			all[i].Partitions = append(all[i].Partitions, int32(p.Partition))
		}
	}
	return all
}

// checkElection returns nil if a partition should be handed over, and otherwise the answer.
func checkElection(p *wire.PartitionInfo, kind int8, brokers map[protocol.BrokerID]wire.BrokerInfo) error {
	switch led := brokers[p.Leader].Alive; {
	case !led && kind == uncleanElection:
		return refusef(kerr.EligibleLeadersNotAvailable, "only a majority of the replicas can elect a leader; if that is lost, run `trunkline cluster recover`")
	case !led:
		return refusef(kerr.PreferredLeaderNotAvailable, "the partition has no leader that could hand it over")
	case kind == uncleanElection || p.Leader == p.Replicas[0]:
		return refusef(kerr.ElectionNotNeeded, "broker %d leads the partition", p.Leader)
	}
	if b := brokers[p.Replicas[0]]; !b.Alive || b.State != protocol.BrokerActive {
		return refusef(kerr.PreferredLeaderNotAvailable, "broker %d is down, drained or leaving", p.Replicas[0])
	}
	return nil
}

func (s *Server) awaitElection(ctx context.Context, tp protocol.TopicPartition, preferred protocol.BrokerID) error {
	for {
		if leader, _ := s.cfg.Leaders.Leader(tp); leader == preferred {
			return nil
		}
		if !wait.For(ctx, electionPoll) {
			return refusef(kerr.RequestTimedOut, "broker %d has not taken over yet; it may do so when it has caught up", preferred)
		}
	}
}
