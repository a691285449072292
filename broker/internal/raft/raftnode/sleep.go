package raftnode

import (
	"context"
	"time"

	pb "github.com/lni/dragonboat/v4/raftpb"

	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
)

// The replicas of an idle partition sleep: their owner stops them, and starts them again when they are needed. To Raft
// that is a crash and a restart, which cannot affect safety.
//
//	leader                                   follower
//	   │◀─────────── in use, until ─────────────│  while somebody reads from the follower
//	   │ stops                                  │
//	   │── release: term, last index ──────────▶│  may stop if it has committed that index
//	   ...
//	   │◀───────────── start ──────────────────▶│  from whichever replica wakes first
//
//	S1  A leader stops only if every follower has its whole log, or is on a broker that is down. The owner must wake the
//	    partition when that broker is back.
//	S2  A follower stops only after its leader has. If it cannot, its owner must wake the others. One that misses the release
//	    stays quiescent, and Q2 wakes it as usual.
//	S3  Every message that expects an answer wakes its recipient. A lost one is repeated by Raft.
//	S4  Sleeping changes no generation, because nobody relies on a leader that has released its followers.

// Sleepers is the owner of the sleeping replicas. Its methods must not block.
type Sleepers interface {
	// Needed is called when a peer needs a replica that does not run.
	Needed(shard uint64)
	// SleepsAt returns the last entry of a sleeping replica, which it has applied.
	SleepsAt(shard uint64) (index uint64, ok bool)
}

// SetSleepers must be called before a replica sleeps.
func (n *Node) SetSleepers(s Sleepers) { n.sleepers.Store(&s) }

// noteUnknownShard is called with each message for a replica that does not run.
func (n *Node) noteUnknownShard(m *pb.Message) {
	wakes := m.Type == pb.Quiesce && (m.LogTerm == quiesceWake || m.LogTerm == quiesceStart)
	switch m.Type {
	case pb.RequestPreVote, pb.RequestVote, pb.Heartbeat, pb.Replicate, pb.ReadIndex, pb.Propose:
		wakes = true
	}
	if s := n.sleepers.Load(); wakes && s != nil {
		(*s).Needed(m.ShardID)
	}
}

// Standstill is the state in which a replica may go to sleep.
type Standstill struct {
	Index  uint64              // of its last entry
	Absent []protocol.BrokerID // these are down, so their replicas may lack entries
}

// MaySleep reports whether the local replica of a shard with these voters may stop now.
func (n *Node) MaySleep(id uint64, voters []Replica, alive func(protocol.BrokerID) bool) (Standstill, bool) {
	s, runs := n.shard(id)
	if !runs || n.Fenced(id) || n.stalled() {
		return Standstill{}, false
	}
	at := Standstill{}
	if at.Index, runs = n.LastIndex(id); !runs {
		return at, false
	}
	still, leads := s.standsAt(at.Index)
	silence := time.Duration(n.cfg.ElectionTicks) * n.cfg.Tick
	for _, v := range voters {
		switch {
		case v.ReplicaID == s.self:
		case !alive(v.Broker):
			at.Absent = append(at.Absent, v.Broker)
		case leads:
			match, answered, _ := n.Progress(id, v.ReplicaID)
			still = still && match >= at.Index && time.Since(answered) < silence
		}
	}
	return at, still
}

// standsAt reports whether a replica has nothing to do beyond an index, and whether it leads.
func (s *shard) standsAt(index uint64) (still, leads bool) {
	a, r := &s.activity, s.internals.Load()
	a.mu.Lock()
	defer a.mu.Unlock()
	leads = a.leader == s.self
	done := r != nil && a.requests == 0 && a.commit == index && a.last <= index && r.machine.GetLastApplied() >= index
	return done && (leads && time.Now().After(a.inUseUntil) || a.releasedAt == index && index > 0), leads
}

// Released reports whether the leader of a local replica has gone to sleep, and the replica has its whole log.
func (n *Node) Released(id uint64) bool {
	s, runs := n.shard(id)
	if !runs {
		return false
	}
	index, _ := n.LastIndex(id)
	still, leads := s.standsAt(index)
	return still && !leads
}

// KeepLeadersAwake tells the leaders of some shards not to sleep for a while, because their followers here are in use.
func (n *Node) KeepLeadersAwake(ids []uint64, d time.Duration) {
	out := outbox{}
	for _, id := range ids {
		s, runs := n.shard(id)
		if !runs {
			continue
		}
		s.activity.mu.Lock()
		leader, term := s.activity.leader, s.activity.term
		s.activity.mu.Unlock()
		if leader != s.self {
			out.add(s, pb.Message{Type: pb.Quiesce, LogTerm: quiesceInUse, To: leader, Term: term, Hint: uint64(d)})
		}
	}
	n.flush(out)
}

// Sleep stops a replica that MaySleep has found at a standstill. If it reports false, the replica has moved on since, and
// the caller must start it again.
func (n *Node) Sleep(id uint64, at Standstill) (asleep bool, err error) {
	s, runs := n.shard(id)
	if !runs {
		return false, ErrStopped
	}
	still, leads := s.standsAt(at.Index)
	s.activity.mu.Lock()
	term := s.activity.term
	s.activity.promised = false
	s.activity.mu.Unlock()
	if err := n.Stop(id); err != nil || !still {
		return false, err
	}
	if leads {
		out := outbox{}
		for replica := range s.peers.all() {
			if replica != s.self {
				out.add(s, pb.Message{Type: pb.Quiesce, LogTerm: quiesceRelease, To: replica, Term: term, LogIndex: at.Index})
			}
		}
		n.flush(out)
	}
	return true, nil
}

// StoredIndex returns the last index of a stored log. The replica need not run.
func (n *Node) StoredIndex(id, replica uint64) (index uint64, err error) {
	_, index, err = n.Log(id, replica).bounds()
	return index, err
}

// WakePeers asks the other replicas of a shard to start. The local one need not run.
func (n *Node) WakePeers(id, self uint64, replicas []Replica) {
	for _, r := range replicas {
		if r.ReplicaID != self {
			m := pb.Message{Type: pb.Quiesce, LogTerm: quiesceStart, ShardID: id, From: self, To: r.ReplicaID}
			_ = n.send(n.gate.ctx, r.Broker, m) // a failure is like a lost message
		}
	}
}

// Resume speeds up the start of a replica that has slept, until done reports true or ctx ends. With campaign, the
// replica asks for an election as soon as it has applied its log.
func (n *Node) Resume(ctx context.Context, id uint64, voters []Replica, campaign bool, done func() bool) {
	s, runs := n.shard(id)
	var term uint64 // in which the replica has slept
	var askAt time.Duration
	for begun := time.Now(); runs && !done() && !wait.IsClosed(s.stopped); {
		age, loaded := time.Since(begun), n.hasLoaded(s)
		l, led := n.Leader(id)
		if loaded && term == 0 {
			term = l.Term
		}
		electing := led || l.Term != term
		if campaign && term != 0 && !electing && age >= askAt {
			askAt = 2*age + time.Millisecond // A peer that is still starting loses the request.
			n.askForElection(s, term, voters)
		}
		if !wait.For(ctx, max(time.Millisecond/2, age/8)) {
			return
		}
	}
}

// hasLoaded reports whether a replica has applied what was committed before its start. It repeats the signal that an
// apply worker misses for a replica that it does not know yet.
func (n *Node) hasLoaded(s *shard) bool {
	r := s.internals.Load()
	if r == nil || !n.gate.enter() {
		return false
	}
	defer n.gate.leave()
	applyReady(r.node)
	s.activity.mu.Lock()
	defer s.activity.mu.Unlock()
	return r.machine.GetLastApplied() >= max(s.activity.commit, 1)
}

// askForElection sends pre-votes that even a follower answers which still believes in the sleeping leader. They cannot
// depose a later leader, because its log is longer.
func (n *Node) askForElection(s *shard, term uint64, voters []Replica) {
	if n.Fenced(s.id) {
		return
	}
	if len(voters) == 1 {
		n.Campaign(s.id)
		return
	}
	var others []uint64
	for _, v := range voters {
		if v.ReplicaID != s.self {
			others = append(others, v.ReplicaID)
		}
	}
	n.onPreVote(s, grantedPreVote{shard: s.id, term: term, waking: true}, others, len(voters)/2)
}
