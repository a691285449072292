package raftnode

import (
	"sync"
	"time"

	pb "github.com/lni/dragonboat/v4/raftpb"

	"github.com/trunkline/trunkline/protocol"
)

// preVoteWindow is how long the answers to a pre-vote count. A later answer may be out of date.
const preVoteWindow = time.Second

// preVotes tracks the elections that local replicas ask for before they begin them. A needless election costs a leader
// its term and makes the shard unavailable for a while, and Raft sends pre-votes only after its own timeouts. A replica
// that cannot be sure that the leader is gone therefore sends a pre-vote itself. A leader answers with a heartbeat
// (Node.answerLeaderQuery), a replica that knows a leader does not answer, and one with a longer log refuses.
//
// A pre-vote can also ask whether an election against a live leader could be won. It is then marked like the votes of a
// transfer, so that replicas which know the leader answer too.
//
//	idle ──PreVote, refused──▶ open ──enough grants──▶ the replica stands (Node.campaignMessages)
//	                             └────pre-voteWindow, a newer pre-vote, the replica's stop──▶ idle
//
// A lost request or answer is harmless, because the caller asks again or Raft's timeout expires.
//
// There is at most one pre-vote for each shard, with an entry for each grant. It is safe for concurrent use.
type preVotes struct {
	mu   sync.Mutex
	open map[uint64]*preVote // by shard; guarded by mu
}

// preVote asks for an election in the term after term.
type preVote struct {
	grantedPreVote
	need   int             // grants of others
	grants map[uint64]bool // by replica
	until  time.Time
}

// grantedPreVote is a pre-vote that enough others agreed to.
type grantedPreVote struct {
	shard, term uint64
	deposed     protocol.BrokerID // who leads; 0: nobody
	waking      bool              // the leader has gone to sleep
}

// holds reports whether the term and its leader are still those that the pre-vote was about.
func (g grantedPreVote) holds(l Leadership, known bool) bool {
	return l.Term == g.term && known == (g.deposed != 0) && l.Leader == g.deposed
}

func newPreVotes() *preVotes { return &preVotes{open: map[uint64]*preVote{}} }

// begin opens a pre-vote in place of an older one of its shard.
func (p *preVotes) begin(g grantedPreVote, need int, now time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.open[g.shard] = &preVote{grantedPreVote: g, need: need, grants: map[uint64]bool{}, until: now.Add(preVoteWindow)}
}

// received counts the grants among the messages of a batch and returns the pre-votes that have enough now.
func (p *preVotes) received(batch *pb.MessageBatch) (due []grantedPreVote) {
	for i := range batch.Requests {
		m := &batch.Requests[i]
		if m.Type != pb.RequestPreVoteResp || m.Reject {
			continue
		}
		if g, enough := p.count(m, time.Now()); enough {
			due = append(due, g)
		}
	}
	return due
}

// count takes a grant and reports whether it is the last one that was needed.
func (p *preVotes) count(m *pb.Message, now time.Time) (g grantedPreVote, enough bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	o := p.open[m.ShardID]
	if o == nil || m.Term != o.term+1 || now.After(o.until) {
		return grantedPreVote{}, false
	}
	o.grants[m.From] = true
	if len(o.grants) < o.need {
		return grantedPreVote{}, false
	}
	delete(p.open, m.ShardID)
	return o.grantedPreVote, true
}

func (p *preVotes) forget(shard uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.open, shard)
}

// PreVote makes the local replica of a shard stand for election if a majority of the voters, which are on the given
// brokers, knows no leader and has no longer log. It returns at once, and a caller that still wants an election must
// call again. It does nothing on a learner, or if a leader is known here.
//
// If deposed is not 0, it must be the leader that is known here, and the voters answer even if they know it. A live
// leader is thus challenged only in an election that can be won.
func (n *Node) PreVote(id uint64, voters []protocol.BrokerID, deposed protocol.BrokerID) {
	s, ok := n.shard(id)
	if !ok {
		return
	}
	l, known := n.Leader(id)
	g := grantedPreVote{shard: id, term: l.Term, deposed: deposed}
	if !g.holds(l, known) || l.Term <= firstTerm {
		return
	}
	var others []uint64
	for _, b := range voters {
		if r, ok := s.peers.replicaOn(b); ok && r != s.self {
			others = append(others, r)
		}
	}
	n.onPreVote(s, g, others, len(voters)/2)
}

// refused asks a candidate to which the local replica has refused its vote whether the local replica may stand instead.
// A candidate that was elected anyway does not grant that. Its request had been delayed in transit, or until this
// replica started.
func (n *Node) refused(id, term, candidate uint64) {
	if s, ok := n.shard(id); ok {
		n.onPreVote(s, grantedPreVote{shard: id, term: term}, []uint64{candidate}, 1)
	}
}

// onPreVote asks some replicas for an election in the term after that of g. The election needs the given number of
// grants.
func (n *Node) onPreVote(s *shard, g grantedPreVote, of []uint64, need int) {
	end, ok := n.logEnd(s.id)
	if !ok || s.learner.Load() || len(of) < need {
		return
	}
	n.metrics.preVotes.Inc()
	n.preVotes.begin(g, need, time.Now())
	for _, r := range of {
		m := pb.Message{
			Type: pb.RequestPreVote, ShardID: s.id, From: s.self, To: r, Term: g.term + 1, LogIndex: end.index, LogTerm: end.term,
		}
		if g.deposed != 0 || g.waking {
			m.Hint = s.self
		}
		if b := s.peers.broker(r); b != 0 {
			_ = n.send(n.gate.ctx, b, m) // a failure is like a lost message
		}
	}
}

// campaignMessages returns the messages that make the local replica a candidate in the term after that of g. It returns
// none if the leader or the term has changed. It must not be called inside the gate.
func (n *Node) campaignMessages(g grantedPreVote) []pb.Message {
	id, term := g.shard, g.term
	if l, known := n.Leader(id); !g.holds(l, known) || n.isLearner(id) {
		return nil
	}
	n.metrics.granted.Inc()
	if !n.voteTracker.isCandidate(id, term) {
		n.campaigns.begin(id, term, time.Now())
		return []pb.Message{n.timeoutNow(id, term)}
	}
	n.campaigns.begin(id, term+1, time.Now())
	return []pb.Message{n.stepDown(id, term+1), n.timeoutNow(id, term+1)}
}

// logEnd returns the last entry of the log of a shard's local replica.
func (n *Node) logEnd(id uint64) (end logEnd, ok bool) {
	if !n.gate.enter() {
		return logEnd{}, false
	}
	defer n.gate.leave()
	log, err := n.nh.GetLogReader(id)
	if err != nil {
		return logEnd{}, false
	}
	_, end.index = log.GetRange()
	end.term, err = log.Term(end.index)
	return end, err == nil
}
