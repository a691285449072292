package raftnode

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/lni/dragonboat/v4/raftio"
	pb "github.com/lni/dragonboat/v4/raftpb"

	"github.com/trunkline/trunkline/broker/internal/raft/raftnet"
	"github.com/trunkline/trunkline/protocol"
)

// Guard protects the replicas of a shard whose committed logs differ, which Raft assumes can never happen.
type Guard interface {
	// Conflict is called for each message that proves such a difference with a peer. Raft never sees the message. It
	// must not block.
	Conflict(shard uint64, peer protocol.BrokerID, index uint64, reason string)
	// MaySend reports whether a snapshot of a shard may be sent. It must not block.
	MaySend(shard uint64) bool
	// MayInstall reports whether a snapshot from a peer may replace the local replica. Only that snapshot waits for it.
	MayInstall(shard uint64, from protocol.BrokerID) bool
}

// committed is the commit index that a replica had saved when it first heard from the leader of a term. What it commits
// later in that term comes from that leader, and needs no check.
type committed struct {
	mu          sync.Mutex
	term, index uint64 // guarded by mu
	// conflictTerm is the last term whose leader had another entry at a committed index, or 0.
	conflictTerm atomic.Uint64
}

// conflictsWith reports whether the leader of a term is known to contradict what a local replica has committed.
func (n *Node) conflictsWith(shard, term uint64) bool {
	s, ok := n.shard(shard)
	return ok && term != 0 && s.committed.conflictTerm.Load() == term
}

// RefusesLeader reports whether the local replica of a shard refuses the entries of its present term.
func (n *Node) RefusesLeader(shard uint64) bool {
	s, ok := n.shard(shard)
	if !ok || s.committed.conflictTerm.Load() == 0 {
		return false
	}
	term, _ := n.Term(shard)
	return n.conflictsWith(shard, term)
}

// dropConflictingResponses removes the answers to the heartbeats of a leader whose entries are refused. If a majority
// refuses them, that leader can commit nothing and must step down. The replica still receives the heartbeats, so that
// one in the minority does not campaign.
func (n *Node) dropConflictingResponses(batch *pb.MessageBatch) {
	batch.Requests = slices.DeleteFunc(batch.Requests, func(m pb.Message) bool {
		return m.Type == pb.HeartbeatResp && n.conflictsWith(m.ShardID, m.Term)
	})
}

// dropConflicts removes the messages that prove a divergence from a batch.
func (n *Node) dropConflicts(batch *pb.MessageBatch) {
	if n.cfg.Guard == nil {
		return
	}
	batch.Requests = slices.DeleteFunc(batch.Requests, func(m pb.Message) bool {
		if m.Type == pb.RequestVote || m.Type == pb.RequestPreVote {
			return n.conflictsWith(m.ShardID, m.LogTerm) // A log that ends in that term contains the conflict.
		}
		if m.Type != pb.Replicate && (m.Type != pb.ReplicateResp || m.Reject) {
			return false
		}
		s, ok := n.shard(m.ShardID)
		if !ok || m.To != s.self || s.log.Load() == nil {
			return false
		}
		check := n.checkEntries
		if m.Type == pb.ReplicateResp {
			check = n.checkAcknowledgement
		}
		index, reason := check(s, &m)
		if reason != "" {
			peer, _ := raftnet.ParseTarget(batch.SourceAddress)
			n.cfg.Guard.Conflict(s.id, cmp.Or(s.peers.broker(m.From), peer), index, reason)
		}
		return reason != ""
	})
}

// noteOffers records how far the leaders here have sent their logs. A leader sends entries before it has saved them.
func (n *Node) noteOffers(batch *pb.MessageBatch) {
	for i := range batch.Requests {
		if m := &batch.Requests[i]; m.Type == pb.Replicate {
			if s, ok := n.shard(m.ShardID); ok && m.From == s.self {
				s.offered.note(m.Term, m.LogIndex+uint64(len(m.Entries)))
			}
		}
	}
}

// checkAcknowledgement finds a follower that acknowledges entries which the leader of that term has neither saved nor
// sent. A follower answers with its commit index if that is ahead, and Raft would count it as a copy of entries that
// are yet to be written.
//
// A removed replica counts no copies. It leads no term although answerForRemoved sends in one, so a candidate may be
// ahead of it.
func (n *Node) checkAcknowledgement(s *shard, m *pb.Message) (index uint64, reason string) {
	term, sent := s.offered.get()
	if m.Term != term || m.LogIndex <= sent || s.removed.Load() {
		return 0, ""
	}
	if _, last := (*s.log.Load()).GetRange(); m.LogIndex > last {
		return last, fmt.Sprintf("a follower has committed Raft index %d, but the leader's log ends at %d", m.LogIndex, last)
	}
	return 0, ""
}

// checkEntries finds a leader that has another entry at an index which is committed here. It looks at the last
// committed index that the message covers: if the terms agree there, Raft takes all earlier entries to agree too.
func (n *Node) checkEntries(s *shard, m *pb.Message) (index uint64, reason string) {
	commit := n.committedBefore(s, m.Term)
	if commit == 0 || m.LogIndex > commit {
		return 0, ""
	}
	index, theirs := m.LogIndex, m.LogTerm
	if k := min(commit-m.LogIndex, uint64(len(m.Entries))); k > 0 {
		index, theirs = m.LogIndex+k, m.Entries[k-1].Term
	}
	term, agreed := s.agreed.get()
	knownToAgree := theirs == term && index <= agreed && term < m.Term
	if theirs == 0 || knownToAgree {
		return 0, "" // this spares an ordinary failover a read from the disk
	}
	own, err := (*s.log.Load()).Term(index)
	differs := err == nil && own != 0 && own != theirs
	if !differs || s.failed.Load() { // a failed replica reads placeholders
		return 0, ""
	}
	if ss, err := n.logs.GetSnapshot(s.id, s.self); err != nil || index < ss.Index {
		return 0, "" // a snapshot that was just saved may have superseded an entry that was never committed
	}
	s.committed.conflictTerm.Store(m.Term)
	return index, fmt.Sprintf("Raft index %d is committed with term %d on a follower, but has term %d on the leader", index, own, theirs)
}

// committedBefore returns an index that the leader of a term must have, or 0. A deposed leader may lack what was
// committed later.
func (n *Node) committedBefore(s *shard, term uint64) uint64 {
	c := &s.committed
	c.mu.Lock()
	defer c.mu.Unlock()
	if term > c.term {
		_, last := (*s.log.Load()).GetRange()
		saved, err := n.logs.ReadRaftState(s.id, s.self, last)
		c.term, c.index = term, 0
		if err == nil && saved.State.Term <= term {
			c.index = saved.State.Commit
		}
	}
	if term != c.term {
		return 0
	}
	return c.index
}

func (p *matchPoint) get() (term, index uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.term, p.index
}

// guardChunks asks the guard before the first chunk of a snapshot is taken. The sender tries again after a refusal.
func (n *Node) guardChunks(take raftio.ChunkHandler) raftio.ChunkHandler {
	guard := n.cfg.Guard
	if guard == nil {
		return take
	}
	return func(c pb.Chunk) bool {
		if c.ChunkId == 0 {
			s, ok := n.shard(c.ShardID)
			if !ok || !guard.MayInstall(s.id, s.peers.broker(c.From)) {
				return false
			}
		}
		return take(c)
	}
}

// GetSnapshotConnection implements raftio.ITransport.
func (t tappedTransport) GetSnapshotConnection(ctx context.Context, target string) (raftio.ISnapshotConnection, error) {
	c, err := t.ITransport.GetSnapshotConnection(ctx, target)
	if err != nil || t.node.cfg.Guard == nil {
		return c, err
	}
	return guardedStream{c, t.node.cfg.Guard}, nil
}

// guardedStream ends a snapshot as soon as its shard is known to have diverged.
type guardedStream struct {
	raftio.ISnapshotConnection
	guard Guard
}

var errDiverged = errors.New("no snapshot is sent while the replicas of the shard differ")

// SendChunk implements raftio.ISnapshotConnection.
func (g guardedStream) SendChunk(c pb.Chunk) error {
	if !g.guard.MaySend(c.ShardID) {
		return errDiverged
	}
	return g.ISnapshotConnection.SendChunk(c)
}

// HasSnapshot reports whether the log of a shard's local replica begins with a snapshot, or cannot be read.
func (n *Node) HasSnapshot(id uint64) bool {
	s, ok := n.shard(id)
	return !ok || s.log.Load() == nil || (*s.log.Load()).Snapshot().Index != 0
}
