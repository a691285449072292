package raftnode

import (
	"sync"

	pb "github.com/lni/dragonboat/v4/raftpb"
)

// A leader's heartbeat commits no more than its follower has acknowledged, and a follower acknowledges only what is in its log. So a
// heartbeat that commits more than the log has proves that the node runs on an old copy of its directory, or that its disk lost what was
// fsynced. Dragonboat would panic. The node isolates all replicas instead, since it may have forgotten votes and records of every shard.
//
// This does not find every old copy: a leader that was elected while the node was away knows of no acknowledgement, and one that has
// written meanwhile may refill the log before its next heartbeat, which repairs that replica.

// Outdated is the proof that a replica has lost entries which it had acknowledged.
type Outdated struct {
	Shard        uint64
	Has          uint64 // index of the last entry of its log
	Acknowledged uint64 // at least up to this index
}

// matchPoint says up to which index a replica's log is known to be that of the leader of a term, the newest that it is known of. It spares
// heartbeats the lock of the log, which may be held while the disk is read. Safe for concurrent use.
type matchPoint struct {
	mu          sync.Mutex
	term, index uint64 // guarded by mu
}

func (a *matchPoint) note(term, index uint64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if term > a.term || term == a.term && index > a.index {
		a.term, a.index = term, index
	}
}

// settles reports whether a heartbeat needs no look at the log: it commits what is agreed, or Raft drops it for its term.
func (a *matchPoint) settles(m *pb.Message) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return m.Term < a.term || m.Term == a.term && m.Commit <= a.index
}

// noteLog lets heartbeats be checked against the log of a replica that was just started. It is called inside the gate.
func (n *Node) noteLog(s *shard) {
	reader, err := n.nh.GetLogReader(s.id)
	if err != nil { // it has stopped already, being removed
		return
	}
	_, end := reader.GetRange()
	if term, err := reader.Term(end); err == nil { // else a leader has replaced it this moment, or Raft stops at the damage
		s.agreed.note(term, end)
	}
	state, _ := reader.NodeState()
	n.noteSaved(s, &pb.Update{State: state})
	s.log.Store(&reader)
}

// sent notes what the replicas here acknowledge in a batch, before a leader can know it.
func (n *Node) sent(batch *pb.MessageBatch) {
	for i := range batch.Requests {
		m := &batch.Requests[i]
		if m.Type != pb.ReplicateResp || m.Reject {
			continue
		}
		if s, ok := n.shard(m.ShardID); ok && m.From == s.self {
			s.agreed.note(m.Term, m.LogIndex)
		}
	}
}

// admit removes the messages for fenced replicas from a batch, and reports whether Raft may see the rest: not if that proves the node outdated.
func (n *Node) admit(batch *pb.MessageBatch) bool {
	if proof, lost := n.noteSuccessor(batch); lost {
		n.isolate(proof)
		return false
	}
	n.cfg.Fences.filterIncoming(batch)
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
		if proof, lost := s.checkHeartbeat(m); lost {
			n.isolate(proof)
			return false
		}
	}
	return len(batch.Requests) > 0
}

func (n *Node) isolate(proof Outdated) {
	n.cfg.Fences.SetAll(true)
	if n.cfg.OnOutdated != nil {
		n.cfg.OnOutdated(proof)
	}
}

// checkHeartbeat compares a heartbeat with the log. It takes the commit out while the replica starts, and if the entries up to it may be
// those of an earlier leader, which Raft would apply unseen. Then the log lacks this leader's first entry, which comes with the commit.
func (s *shard) checkHeartbeat(m *pb.Message) (proof Outdated, lost bool) {
	log := s.log.Load()
	if log == nil {
		m.Commit = 0
	}
	if m.Commit == 0 || m.To != s.self || s.agreed.settles(m) {
		return Outdated{}, false
	}
	if _, has := (*log).GetRange(); has < m.Commit {
		return Outdated{Shard: s.id, Has: has, Acknowledged: m.Commit}, true
	}
	m.Commit = 0
	return Outdated{}, false
}
