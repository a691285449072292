package raftnode

import (
	pb "github.com/lni/dragonboat/v4/raftpb"

	"github.com/trunkline/trunkline/protocol"
)

// A replica that starts, or was cut off for long, knows no leader, and a leader that once got no answer from it sends it nothing any more but
// heartbeats: for up to a second the shard is a replica short, and should another broker die in that time, without a majority.
// So the one asks and the other answers:
//
//	replica that starts                     others
//	        │──greeting: pre-vote, empty log──▶│   refused, or dropped, by Raft: nobody stands for election with it
//	        │                                  │   whoever leads, of any pre-vote, whoever sent it:
//	        │◀──heartbeat of the leader's term─│
//	        │──its answer──▶ the leader sends what is missing
//
// The heartbeat is one that the leader's Raft may send at any time: it tells of a term that this replica was elected in, and of no commit.
// Either message may be lost, late or repeated: then the next heartbeat of Raft does it.

// DiscoverLeader asks the other replicas of a shard, as far as they are known, for their leader. It must not be called inside the gate.
func (n *Node) DiscoverLeader(id uint64) {
	if s, ok := n.shard(id); ok {
		n.askForLeader(s, func(protocol.BrokerID) bool { return true })
	}
}

// onBrokerReachable asks a broker for the leaders that are not known here. It is called when the broker can be reached: one that has just started may be
// refused for a moment, and what was asked then is lost.
func (n *Node) onBrokerReachable(b protocol.BrokerID) {
	for _, s := range n.allShards() {
		n.askForLeader(s, func(on protocol.BrokerID) bool { return on == b })
	}
}

// askForLeader asks the replicas of a shard on some brokers for their leader, unless it is known.
func (n *Node) askForLeader(s *shard, whom func(protocol.BrokerID) bool) {
	l, known := n.Leader(s.id)
	if known {
		return
	}
	for replica, on := range s.peers.all() {
		if replica != s.self && whom(on) {
			m := pb.Message{Type: pb.RequestPreVote, ShardID: s.id, From: s.self, To: replica, Term: l.Term + 1}
			_ = n.send(n.gate.ctx, on, m) // as good as lost
		}
	}
}

// answerLeaderQuery sends a heartbeat of the shards led here to whoever asks in a batch who leads. It must not be called inside the gate.
func (n *Node) answerLeaderQuery(batch *pb.MessageBatch) {
	out := outbox{}
	for i := range batch.Requests {
		m := &batch.Requests[i]
		if m.Type != pb.RequestPreVote {
			continue
		}
		s, ok := n.shard(m.ShardID)
		if !ok {
			continue
		}
		if l, _ := n.Leader(s.id); l.Self && !n.stalled() {
			n.metrics.greeted.Inc()
			out.add(s, pb.Message{Type: pb.Heartbeat, To: m.From, Term: l.Term})
		}
	}
	n.flush(out)
}
