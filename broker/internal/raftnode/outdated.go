package raftnode

import (
	"github.com/lni/dragonboat/v4"
	pb "github.com/lni/dragonboat/v4/raftpb"
)

// A leader's heartbeat commits no more than its follower has acknowledged, and a follower acknowledges only what is in its log. So a
// heartbeat that commits more than the log has proves that the node runs on an old copy of its directory, or that its disk lost what was
// fsynced. Dragonboat would panic. The node stops hearing instead, since it may have forgotten votes and records of every shard.
//
// This finds most old copies, not all: a leader that was elected while the node was away knows of no acknowledgement.

// Outdated is the proof that a replica has lost entries which it had acknowledged.
type Outdated struct {
	Shard        uint64
	Has          uint64 // index of the last entry of its log
	Acknowledged uint64 // at least up to this index
}

// startedLog is the log of a replica that runs.
type startedLog struct {
	reader dragonboat.ReadonlyLogReader
	end    uint64 // its last index at the start
}

// noteLog lets heartbeats be checked against the log of a replica that was just started. It is called inside the gate.
func (n *Node) noteLog(s *shard) {
	if reader, err := n.nh.GetLogReader(s.id); err == nil { // else it has stopped already, being removed
		_, end := reader.GetRange()
		s.log.Store(&startedLog{reader: reader, end: end})
	}
}

// admit reports whether Raft may see a batch: not from the first proof on that the node is outdated.
func (n *Node) admit(batch *pb.MessageBatch) bool {
	for i := range batch.Requests {
		m := &batch.Requests[i]
		if m.Type != pb.Heartbeat {
			continue
		}
		s, ok := n.shard(m.ShardID)
		if !ok {
			m.Commit = 0 // it may start before Raft gets this
			continue
		}
		if proof, lost := s.checkHeartbeat(m); lost && !n.outdated.Swap(true) && n.cfg.OnOutdated != nil {
			n.cfg.OnOutdated(proof)
		}
	}
	return !n.outdated.Load()
}

// checkHeartbeat compares a heartbeat with the log. While the replica starts it takes the commit out, which the next one repeats.
// The reader's lock may be held while the disk is read, so it is taken only until a leader has committed beyond the start.
func (s *shard) checkHeartbeat(m *pb.Message) (proof Outdated, lost bool) {
	log := s.log.Load()
	if log == nil {
		m.Commit = 0
		return Outdated{}, false
	}
	if m.To != s.self || m.Commit <= log.end || s.whole.Load() {
		return Outdated{}, false
	}
	if _, has := log.reader.GetRange(); has < m.Commit {
		return Outdated{Shard: s.id, Has: has, Acknowledged: m.Commit}, true
	}
	s.whole.Store(true)
	return Outdated{}, false
}
