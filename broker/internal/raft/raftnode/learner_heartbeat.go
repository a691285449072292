package raftnode

import (
	"time"

	pb "github.com/lni/dragonboat/v4/raftpb"

	"github.com/trunkline/trunkline/protocol"
)

// heartbeatLearners sends a heartbeat to the learners of a shard led here, at most once per tick. It must not be called
// inside the gate.
//
// Dragonboat skips the learners if a read is pending when a heartbeat is due, and without proposals it replicates only
// in response to an answered heartbeat. A caller that polls the membership in step with the ticks, or over a slow
// link, could therefore keep a new learner empty for ever. The heartbeat carries no commit index, as in
// answerLeaderQuery.
func (n *Node) heartbeatLearners(id uint64, learners map[uint64]protocol.BrokerID) {
	s, running := n.shard(id)
	l, _ := n.Leader(id)
	if len(learners) == 0 || !running || !l.Self {
		return
	}
	if last := s.learnerHeartbeat.Load(); last != nil && time.Since(*last) < n.cfg.Tick {
		return
	}
	s.learnerHeartbeat.Store(new(time.Now()))
	out := outbox{}
	for replica, on := range learners {
		// A learner that answers needs none, and each answer can make Raft repeat entries that are under way.
		if _, at, ok := s.peers.progress(replica, l.Term); !ok || time.Since(at) >= n.cfg.Tick {
			out[on] = append(out[on], pb.Message{Type: pb.Heartbeat, ShardID: id, From: s.self, To: replica, Term: l.Term})
		}
	}
	n.flush(out)
}
