package raftnode

import (
	"cmp"
	"math"
	"slices"
	"sync"
	"time"

	pb "github.com/lni/dragonboat/v4/raftpb"

	"github.com/trunkline/trunkline/broker/internal/raft/raftnet"
	"github.com/trunkline/trunkline/protocol"
)

// peers records the broker of each replica of one shard, and what each has answered while the local replica led. It
// learns of replicas when the local one starts, and from their messages, whose sender raftnet authenticates. It need
// not follow membership changes, because a replica ID belongs to one broker for ever and messages pass here before Raft
// sees them. A leader whose message arrived just before the shard started is announced again with its next one.
//
// It keeps one small struct for each replica that the shard has had since it started here, which is no more than Raft's
// own list of removed replicas. It is safe for concurrent use.
type peers struct {
	mu sync.Mutex
	of map[uint64]*peer // by replica; guarded by mu
}

// peer is another replica, with its answers in the newest term in which it has answered.
type peer struct {
	broker protocol.BrokerID
	term   uint64
	match  uint64    // it has the log up to here; 0: it has not said
	at     time.Time // of its last answer
	votes  bool      // it is known to be a voter
}

func newPeers(replicas []Replica) *peers {
	p := &peers{of: make(map[uint64]*peer, len(replicas))}
	for _, r := range replicas {
		p.of[r.ReplicaID] = &peer{broker: r.Broker}
	}
	return p
}

// broker returns the broker that a replica is on, 0 if it is not known.
func (p *peers) broker(replica uint64) protocol.BrokerID {
	p.mu.Lock()
	defer p.mu.Unlock()
	if peer := p.of[replica]; peer != nil {
		return peer.broker
	}
	return 0
}

// all returns the broker of each replica.
func (p *peers) all() map[uint64]protocol.BrokerID {
	p.mu.Lock()
	defer p.mu.Unlock()
	brokers := make(map[uint64]protocol.BrokerID, len(p.of))
	for r, peer := range p.of {
		brokers[r] = peer.broker
	}
	return brokers
}

// votes reports whether a replica is known to be a voter.
func (p *peers) votes(replica uint64) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	peer := p.of[replica]
	return peer != nil && peer.votes
}

// noteVoters notes which replicas are voters.
func (p *peers) noteVoters(voters map[uint64]string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for replica := range voters {
		if peer := p.of[replica]; peer != nil {
			peer.votes = true
		}
	}
}

// replicaOn returns the newest replica on a broker: replica IDs grow.
func (p *peers) replicaOn(broker protocol.BrokerID) (replica uint64, ok bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for r, peer := range p.of {
		if peer.broker == broker && r >= replica {
			replica, ok = r, true
		}
	}
	return replica, ok
}

// other returns a replica that is not self, or self when none is known.
func (p *peers) other(self uint64) uint64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	for r := range p.of {
		if r != self {
			return r
		}
	}
	return self
}

// hear records what a message says about its sender, and reports whether the sender is new. source is the target of the
// sending broker, or empty if raftnet has not authenticated it.
func (p *peers) hear(m *pb.Message, source string, now time.Time) (learned bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	from := p.of[m.From]
	if from == nil {
		broker, ok := raftnet.ParseTarget(source)
		if !ok {
			return false
		}
		from, learned = &peer{broker: broker}, true
		p.of[m.From] = from
	}
	if m.Type != pb.ReplicateResp && m.Type != pb.HeartbeatResp || m.Term < from.term {
		return learned
	}
	if m.Term > from.term {
		from.term, from.match = m.Term, 0 // what it had before may have been cut off
	}
	from.at = now
	if m.Type == pb.ReplicateResp && !m.Reject {
		from.match = max(from.match, m.LogIndex)
	}
	return learned
}

// progress returns what a replica answered the leader of a term.
func (p *peers) progress(replica, term uint64) (match uint64, at time.Time, ok bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	peer := p.of[replica]
	if peer == nil || peer.term != term || peer.match == 0 {
		return 0, time.Time{}, false
	}
	return peer.match, peer.at, true
}

// followers returns the replicas that have answered the leader of a term, by descending length of their logs.
func (p *peers) followers(term uint64) (replicas []uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for replica, peer := range p.of {
		if peer.term == term && peer.match > 0 {
			replicas = append(replicas, replica)
		}
	}
	slices.SortFunc(replicas, func(a, b uint64) int { return cmp.Or(cmp.Compare(p.of[b].match, p.of[a].match), cmp.Compare(a, b)) })
	return replicas
}

// hear notes what a batch of incoming messages says of its senders, wakes their recipients, and takes the Quiesce
// messages out of it. It must not be called inside the gate.
func (n *Node) hear(batch *pb.MessageBatch) {
	var now time.Time
	out, quiesce := outbox{}, false
	for i := range batch.Requests {
		m := &batch.Requests[i]
		quiesce = quiesce || m.Type == pb.Quiesce
		s, ok := n.shard(m.ShardID)
		if !ok {
			n.noteUnknownShard(m)
		}
		if !ok || m.From == 0 {
			continue
		}
		if now.IsZero() {
			now = time.Now()
		}
		if s.peers.hear(m, batch.SourceAddress, now) {
			n.inbox.renew(m.ShardID, m.From)
		}
		if term, asked := n.noteMessage(s, m); asked { // as in answerLeaderQuery
			out.add(s, pb.Message{Type: pb.Heartbeat, To: m.From, Term: term})
		}
	}
	if quiesce {
		keepMessages(batch, func(m *pb.Message) bool { return m.Type != pb.Quiesce })
		n.flush(out)
	}
}

// Progress returns the index that a voter or learner has acknowledged in this term of a shard led here, and the time of
// its last answer. ok is false if it has acknowledged nothing, or if this replica does not lead. A live replica answers
// a heartbeat within a few ticks, and counts as answering while the leader is quiescent.
func (n *Node) Progress(id, replica uint64) (match uint64, at time.Time, ok bool) {
	s, running := n.shard(id)
	if l, _ := n.Leader(id); running && l.Self {
		match, at, ok = s.peers.progress(replica, l.Term)
		if ok {
			return match, s.activity.lastAnswer(at), true
		}
	}
	return 0, time.Time{}, false
}

// Match is Progress of the newest replica on a broker.
func (n *Node) Match(id uint64, follower protocol.BrokerID) (index uint64, ok bool) {
	s, ok := n.shard(id)
	if !ok {
		return 0, false
	}
	replica, ok := s.peers.replicaOn(follower)
	if !ok {
		return 0, false
	}
	index, _, ok = n.Progress(id, replica)
	return index, ok
}

// SlowestMatch returns the lowest Progress of the other replicas that a shard has had here, 0 if one has not answered
// in this term.
func (n *Node) SlowestMatch(id uint64) uint64 {
	s, ok := n.shard(id)
	if !ok {
		return 0
	}
	slowest := uint64(math.MaxUint64)
	for replica := range s.peers.all() {
		if match, _, _ := n.Progress(id, replica); replica != s.self {
			slowest = min(slowest, match)
		}
	}
	return slowest
}

// LastIndex returns the index of the last entry in the log of a shard's local replica. ok is false if it does not run
// here.
func (n *Node) LastIndex(id uint64) (index uint64, ok bool) {
	if !n.gate.enter() {
		return 0, false
	}
	defer n.gate.leave()
	r, err := n.nh.GetLogReader(id)
	if err != nil {
		return 0, false
	}
	_, last := r.GetRange()
	return last, true
}

// ReplaysTo returns the index of the last proposal that a shard's local replica knew to be committed when it started,
// or 0. Other entries never reach a state machine, so one that has applied this index has caught up. ReplaysTo usually
// reads one entry. An unreadable one counts as a proposal, because it stops Raft too. ok is false if the replica does
// not run here.
func (n *Node) ReplaysTo(id uint64) (index uint64, ok bool) {
	if !n.gate.enter() {
		return 0, false
	}
	defer n.gate.leave()
	r, err := n.nh.GetLogReader(id)
	if err != nil {
		return 0, false
	}
	state, _ := r.NodeState() // as it was loaded
	for index = state.Commit; ; index-- {
		if s := r.Snapshot(); index <= s.Index { // the snapshot records the last proposal that it covers
			return s.OnDiskIndex, true
		}
		if e, err := r.Entries(index, index+1, math.MaxUint64); err != nil || len(e) == 0 || e[0].IsUpdateEntry() {
			return index, true
		}
	}
}
