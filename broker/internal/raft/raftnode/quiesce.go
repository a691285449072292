package raftnode

import (
	"sync"
	"time"

	pb "github.com/lni/dragonboat/v4/raftpb"
)

// The replicas of a partition quiesce when nothing has happened to them for an election timeout: they get no ticks, so
// the leader sends no heartbeats and the followers never time out. They still answer every message. To Raft that is a
// clock that stands still, which cannot affect safety. The invariants are about making progress again.
//
//	leader                                                 follower
//	   │── offer: term, last index, round, generation ──▶│  quiesces if it has committed that index in that term
//	   │◀── consent: term, round, generation ────────────│
//	quiesces once all have consented in this round
//	   │◀── wake-up request ─────────────────────────────│  while it is active and misses the heartbeats
//
// All three are messages of type Quiesce, which Dragonboat never sees. They are repeated at each tick, so any of them
// may be lost. A generation (Node.Generation) stands for all the promises that a node has made with offers and
// consents.
//
//	Q1  A leader quiesces only if every replica that it sends heartbeats to, learners included, has consented since
//	    the leader last woke. A follower that is behind, wiped, fenced, stopped or lacks the last commit therefore
//	    keeps its leader active.
//	Q2  An offer or consent counts only while Config.Trusted reports the generation that it carries. A replica wakes
//	    within a tick after that ends for any broker of its shard, its own included, and Raft's timeouts then run as
//	    usual. That covers deaths, restarts, pauses, stalled disks and cuts in either direction.
//	Q3  A node changes its generation when a replica that has made a promise stops or sees another leader or term,
//	    and when a fence changes. The generation is state and not an event, so no lost message can leave a replica
//	    relying on a broken promise.
//	Q4  A replica wakes at every request, saved entry or snapshot, change of members or leadership, and message
//	    other than a heartbeat or its response. Those two prove only what a quiescent replica assumes anyway.
//	Q5  A replica stays active while it knows no leader, has something to apply, or has a request that might have to
//	    time out.
//	Q6  A follower that wakes alone asks its leader for a heartbeat before its election timeout, so waking moves no
//	    leader.
//	Q7  The metadata shard never quiesces.
//	Q8  A node whose step worker is stuck changes its generation, trusts nobody and sends no heartbeats on Raft's
//	    behalf. Its followers therefore time out, as they would without quiescence.

// The kinds of Quiesce messages are in their field LogTerm. Hint is the round, and HintHigh the sender's generation.
const (
	quiesceOffer   = 1
	quiesceConsent = 2
	quiesceWake    = 3
	quiesceRelease = 4 // see sleep.go
	quiesceStart   = 5
	quiesceInUse   = 6
)

// expiryTicks is how long Dragonboat may take to notice that a request has timed out.
const expiryTicks = 3

// activity is the state of one replica in that protocol. Sending a message can deliver another, so nothing is sent
// while mu is held. The methods named wake, note and consider take the lock, as do beginRequest and lastAnswer. The
// others are called with it held.
type activity struct {
	mu        sync.Mutex // guards all fields
	quiescent bool
	stopped   bool
	woke      time.Time // when it last ceased to be quiescent
	remaining int       // ticks until it may quiesce
	requests  int       // calls that wait for Raft
	freshness freshness

	term, leader uint64 // as dispatched; leader is a replica, or 0
	commit       uint64 // the highest saved commit index
	last         uint64 // the index of the entry saved last; a leader has always saved one
	promised     bool   // it has sent an offer or a consent in this leadership

	// These are a leader's.
	inUseUntil time.Time         // a follower is needed until then
	round      uint64            // changes whenever it wakes
	followers  map[uint64]uint64 // by replica: the generation of its consent in this round, or 0

	// These are a follower's.
	offer   offer // the newest one, until the next tick
	unheard int   // ticks since the leader last reset the election timer

	leaderSleeps bool
	releasedAt   uint64 // the index at which the leader has gone to sleep, until somebody wakes; otherwise 0
}

// offer is a leader's proposal to quiesce. The zero value is none.
type offer struct{ index, round, generation uint64 }

// resume makes the ticker tick a replica again.
func (n *Node) resume(s *shard) {
	if a := &s.activity; a.quiescent && !a.stopped {
		a.quiescent, a.woke = false, time.Now()
		n.ticker.set(s, true)
	}
}

// keepActive keeps a replica active for some ticks, and discards the offers and consents that it has received.
func (n *Node) keepActive(s *shard, ticks int) {
	a := &s.activity
	if a.remaining == 0 {
		for replica := range a.followers {
			a.followers[replica] = 0
		}
	}
	a.round++
	a.remaining, a.offer = max(a.remaining, ticks), offer{}
	n.resume(s)
}

// proposalTicks is how many ticks it takes until a proposal has timed out.
func (n *Node) proposalTicks() int {
	return max(int(n.cfg.ProposalTimeout/n.cfg.Tick)+expiryTicks, n.cfg.ElectionTicks)
}

// wake keeps a replica active for an election timeout.
func (n *Node) wake(s *shard) {
	s.activity.mu.Lock()
	defer s.activity.mu.Unlock()
	n.keepActive(s, n.cfg.ElectionTicks)
}

// wakeForProposal keeps a replica active for a proposal. A follower's proposal may be lost, and needs ticks to time
// out. A leader's has ended once all replicas have committed it.
func (n *Node) wakeForProposal(s *shard) {
	s.activity.mu.Lock()
	defer s.activity.mu.Unlock()
	if s.activity.leader == s.self {
		n.keepActive(s, n.cfg.ElectionTicks)
	} else {
		n.keepActive(s, n.proposalTicks())
	}
}

// beginRequest keeps the local replica of a shard active until end is called.
func (n *Node) beginRequest(id uint64) (end func()) {
	s, ok := n.shard(id)
	if !ok {
		return func() {}
	}
	count := func(delta int) {
		s.activity.mu.Lock()
		defer s.activity.mu.Unlock()
		s.activity.requests += delta
		n.keepActive(s, n.cfg.ElectionTicks)
	}
	count(1)
	return func() { count(-1) }
}

// noteLeadership records a dispatched leadership. The proposals of an earlier leadership may never be answered, so they
// must time out.
func (n *Node) noteLeadership(s *shard, term, leader uint64) {
	a := &s.activity
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.term == term && a.leader == leader {
		return
	}
	n.revokePromises(s)
	a.term, a.leader, a.followers = term, leader, nil
	a.leaderSleeps, a.releasedAt = false, 0
	n.keepActive(s, n.proposalTicks())
}

// noteMembers records a change of members. A leader learns its new followers from the heartbeats that it sends next.
func (n *Node) noteMembers(s *shard) {
	s.activity.mu.Lock()
	defer s.activity.mu.Unlock()
	s.activity.followers = nil
	n.keepActive(s, n.proposalTicks())
}

// noteSaved records a saved update, and the recipients of its heartbeats.
func (n *Node) noteSaved(s *shard, u *pb.Update) {
	a := &s.activity
	a.mu.Lock()
	defer a.mu.Unlock()
	if count := len(u.EntriesToSave); count > 0 {
		a.last = u.EntriesToSave[count-1].Index
	}
	if u.Commit > a.commit || len(u.EntriesToSave) > 0 || !pb.IsEmptySnapshot(u.Snapshot) {
		a.commit = max(a.commit, u.Commit)
		n.keepActive(s, n.cfg.ElectionTicks)
	}
	for i := range u.Messages {
		if m := &u.Messages[i]; m.Type == pb.Heartbeat {
			if a.followers == nil {
				a.followers = map[uint64]uint64{}
			}
			if _, known := a.followers[m.To]; !known {
				a.followers[m.To] = 0
				n.resume(s)
			}
		}
	}
}

// allCommitted reports whether the last saved entry is committed.
func (a *activity) allCommitted() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.commit >= a.last
}

// noteStopped permanently stops the ticks of a replica.
func (n *Node) noteStopped(s *shard) {
	s.activity.mu.Lock()
	defer s.activity.mu.Unlock()
	s.activity.stopped = true
	s.activity.freshness.expire()
	n.revokePromises(s)
	n.ticker.set(s, false)
}

func (n *Node) revokePromises(s *shard) {
	if s.activity.promised {
		s.activity.promised = false
		n.ticker.generation.Add(1)
	}
}

// noteMessage records an incoming message. It reports whether the message asks the local leader of a term for a
// heartbeat.
func (n *Node) noteMessage(s *shard, m *pb.Message) (term uint64, asked bool) {
	a := &s.activity
	a.mu.Lock()
	defer a.mu.Unlock()
	current := m.Term == a.term && m.To == s.self
	fromLeader := current && m.From == a.leader
	if fromLeader && (m.Type == pb.Heartbeat || m.Type == pb.Replicate) {
		a.unheard = 0
	}
	switch {
	case m.Term < a.term || m.To != s.self:
	case m.Type == pb.Replicate && m.Commit > 0: // Small entries may omit it.
		a.freshness.report(m.Commit)
	case m.Type == pb.Heartbeat:
		a.freshness.report(max(m.Commit, m.LogIndex)) // see stampHeartbeats
	}
	switch {
	case current && (m.Type == pb.Heartbeat || m.Type == pb.HeartbeatResp):
	case m.Type == pb.Quiesce && m.LogTerm == quiesceOffer && fromLeader:
		a.offer = offer{index: m.LogIndex, round: m.Hint, generation: m.HintHigh}
		n.resume(s) // the next tick answers it
	case m.Type == pb.Quiesce && m.LogTerm == quiesceConsent && current:
		if _, follows := a.followers[m.From]; follows && m.Hint == a.round {
			a.followers[m.From] = m.HintHigh
		}
	case m.Type == pb.Quiesce && m.LogTerm == quiesceInUse:
		a.inUseUntil = time.Now().Add(time.Duration(m.Hint))
	case m.Type == pb.Quiesce && m.LogTerm == quiesceRelease && fromLeader:
		a.promised, a.leaderSleeps, a.releasedAt, a.offer = false, true, m.LogIndex, offer{}
		if s.onReleased != nil {
			s.onReleased()
		}
	default:
		a.releasedAt = 0
		n.keepActive(s, n.cfg.ElectionTicks)
		wakeRequest := m.Type == pb.Quiesce && m.LogTerm == quiesceWake
		asked = wakeRequest && a.leader == s.self && !n.stalled()
	}
	return a.term, asked
}

// considerQuiescing is called at each tick of an active replica. It reports whether the replica is quiescent
// now, and whether it knows a leader.
func (n *Node) considerQuiescing(s *shard, applying bool, out outbox) (quiescent, led bool) {
	a := &s.activity
	a.mu.Lock()
	defer a.mu.Unlock()
	n.checkCurrent(s)
	a.remaining = max(a.remaining-1, 0)
	idle := a.remaining == 0 && a.requests == 0 && !applying
	eligible := a.leader != 0 && !a.stopped && s.id != MetaShard
	ready := false
	if idle && eligible {
		ready = n.ticker.trusted[n.cfg.Self] != 0 && !n.Fenced(s.id)
	}
	if a.leader == s.self {
		a.quiescent = ready && n.offerQuiescence(s, out)
	} else {
		a.quiescent = n.answerOffer(s, ready, out)
	}
	if a.quiescent {
		n.ticker.set(s, false)
	}
	return a.quiescent, a.leader != 0
}

// offerQuiescence makes an offer to the followers that have not consented, and reports whether none is left.
func (n *Node) offerQuiescence(s *shard, out outbox) (agreed bool) {
	a := &s.activity
	if a.last != a.commit {
		return false
	}
	for replica := range a.followers {
		match, _, _ := s.peers.progress(replica, a.term)
		if match < a.commit || n.ticker.trusted[s.peers.broker(replica)] == 0 {
			return false
		}
	}
	agreed = true
	for replica, generation := range a.followers {
		if generation != n.ticker.trusted[s.peers.broker(replica)] {
			agreed, a.promised = false, true
			out.add(s, pb.Message{
				Type: pb.Quiesce, LogTerm: quiesceOffer, To: replica, Term: a.term, LogIndex: a.commit, Hint: a.round, HintHigh: n.Generation(),
			})
		}
	}
	return agreed
}

// answerOffer consents to the leader's offer if it can, and reports whether it has. Otherwise it asks for overdue
// heartbeats.
func (n *Node) answerOffer(s *shard, ready bool, out outbox) (consented bool) {
	a := &s.activity
	o := a.offer
	a.offer = offer{}
	answer := pb.Message{Type: pb.Quiesce, To: a.leader, Term: a.term}
	offered := ready && o.generation != 0
	if offered && o.generation == n.ticker.trusted[s.peers.broker(a.leader)] && o.index == a.commit {
		a.promised = true
		answer.LogTerm, answer.Hint, answer.HintHigh = quiesceConsent, o.round, n.Generation()
		out.add(s, answer)
		return true
	}
	a.unheard++
	if (a.promised || a.leaderSleeps) && a.unheard > n.cfg.HeartbeatTicks {
		answer.LogTerm = quiesceWake
		out.add(s, answer)
	}
	return false
}

// lastAnswer returns when a follower counts as last heard, given the time of its last answer. A quiescent leader sends
// no heartbeats, and relies on Q2 instead.
func (a *activity) lastAnswer(at time.Time) time.Time {
	a.mu.Lock()
	defer a.mu.Unlock()
	switch {
	case a.quiescent:
		return time.Now()
	case a.woke.After(at):
		return a.woke
	}
	return at
}
