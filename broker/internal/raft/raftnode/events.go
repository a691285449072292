package raftnode

import (
	"sync"

	"github.com/lni/dragonboat/v4"
	"github.com/lni/dragonboat/v4/raftio"

	"github.com/trunkline/trunkline/internal/wait"
)

// eventQueue takes events from Raft's workers without ever making them wait: they hold locks of the NodeHost meanwhile. It holds the
// newest leadership of each shard, the order in which shards got news, and what the dispatch goroutine has to do besides.
type eventQueue struct {
	ignoredEvents
	ready chan struct{} // has a token when there is news

	mu      sync.Mutex
	events  map[uint64]raftio.LeaderInfo // newest of each shard that ever had one; guarded by mu
	last    map[uint64]raftio.LeaderInfo // newest of each shard that named a leader; guarded by mu
	news    []uint64                     // shards whose newest was not taken yet, each once; guarded by mu
	isNews  map[uint64]bool              // the same as a set; guarded by mu
	removed []raftio.NodeInfo            // replicas that Raft removed from their shard, each once; guarded by mu
	changed map[uint64]bool              // shards whose members have changed; guarded by mu
}

func newEventQueue() *eventQueue {
	return &eventQueue{
		ready:  make(chan struct{}, 1),
		events: map[uint64]raftio.LeaderInfo{},
		last:   map[uint64]raftio.LeaderInfo{},
		isNews: map[uint64]bool{},
	}
}

// LeaderUpdated implements raftio.IRaftEventListener.
func (b *eventQueue) LeaderUpdated(e raftio.LeaderInfo) {
	b.put(func() {
		b.events[e.ShardID] = e
		if e.LeaderID != raftio.NoLeader {
			b.last[e.ShardID] = e
		}
		b.announce(e.ShardID)
	})
}

// renew makes news of a shard's leadership again if replica leads: what is known of it is new.
func (b *eventQueue) renew(id, replica uint64) {
	b.put(func() {
		if e, ok := b.events[id]; ok && e.LeaderID == replica {
			b.announce(id)
		}
	})
}

// announce makes a shard's newest leadership news. Called with mu held.
func (b *eventQueue) announce(id uint64) {
	if !b.isNews[id] {
		b.isNews[id] = true
		b.news = append(b.news, id)
	}
}

// NodeDeleted implements raftio.ISystemEventListener: the local replica applied its own removal.
func (b *eventQueue) NodeDeleted(r raftio.NodeInfo) {
	b.put(func() { b.removed = append(b.removed, r) })
}

// MembershipChanged implements raftio.ISystemEventListener.
func (b *eventQueue) MembershipChanged(r raftio.NodeInfo) {
	b.put(func() {
		if b.changed == nil {
			b.changed = map[uint64]bool{}
		}
		b.changed[r.ShardID] = true
	})
}

func (b *eventQueue) put(store func()) {
	b.mu.Lock()
	store()
	b.mu.Unlock()
	wait.Signal(b.ready)
}

func (b *eventQueue) take() []raftio.LeaderInfo {
	b.mu.Lock()
	defer b.mu.Unlock()
	out := make([]raftio.LeaderInfo, 0, len(b.news))
	for _, id := range b.news {
		if e, ok := b.events[id]; ok && b.isNews[id] {
			out = append(out, e)
		}
		delete(b.isNews, id)
	}
	b.news = b.news[:0]
	return out
}

// takeMembers returns which replicas were removed, and whose members changed, since it was last called.
func (b *eventQueue) takeMembers() (removed []raftio.NodeInfo, changed map[uint64]bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	removed, changed = b.removed, b.changed
	b.removed, b.changed = nil, nil
	return removed, changed
}

func (b *eventQueue) newest(id uint64) (raftio.LeaderInfo, bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	e, ok := b.events[id]
	return e, ok
}

// lastLeader returns the newest leader that a shard ever had, 0 if none was known.
func (b *eventQueue) lastLeader(id uint64) uint64 {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.last[id].LeaderID
}

// ownTerm returns the term of that leader if it is the local replica, and otherwise 0.
func (b *eventQueue) ownTerm(id uint64) uint64 {
	b.mu.Lock()
	defer b.mu.Unlock()
	if e := b.last[id]; e.LeaderID == e.ReplicaID {
		return e.Term
	}
	return 0
}

// forget drops what is known of a stopped shard.
func (b *eventQueue) forget(id uint64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	delete(b.events, id)
	delete(b.last, id)
	delete(b.isNews, id)
}

// ignoredEvents are the events of a NodeHost that nobody here listens to.
type ignoredEvents struct{}

var _ raftio.ISystemEventListener = (*eventQueue)(nil)

func (ignoredEvents) NodeHostShuttingDown()                       {}
func (ignoredEvents) NodeUnloaded(raftio.NodeInfo)                {}
func (ignoredEvents) NodeReady(raftio.NodeInfo)                   {}
func (ignoredEvents) ConnectionEstablished(raftio.ConnectionInfo) {}
func (ignoredEvents) ConnectionFailed(raftio.ConnectionInfo)      {}
func (ignoredEvents) SendSnapshotStarted(raftio.SnapshotInfo)     {}
func (ignoredEvents) SendSnapshotCompleted(raftio.SnapshotInfo)   {}
func (ignoredEvents) SendSnapshotAborted(raftio.SnapshotInfo)     {}
func (ignoredEvents) SnapshotReceived(raftio.SnapshotInfo)        {}
func (ignoredEvents) SnapshotRecovered(raftio.SnapshotInfo)       {}
func (ignoredEvents) SnapshotCreated(raftio.SnapshotInfo)         {}
func (ignoredEvents) SnapshotCompacted(raftio.SnapshotInfo)       {}
func (ignoredEvents) LogCompacted(raftio.EntryInfo)               {}
func (ignoredEvents) LogDBCompacted(raftio.EntryInfo)             {}

// dispatch calls the shards' callbacks with what arrives in the eventQueue, until Close.
func (n *Node) dispatch() {
	defer n.wg.Done()
	for {
		select {
		case <-n.stop:
			return
		case <-n.inbox.ready:
		}
		n.members()
		for _, e := range n.inbox.take() {
			n.metrics.leadership(e.LeaderID != raftio.NoLeader)
			s, ok := n.shard(e.ShardID)
			if !ok {
				continue
			}
			if n.noteLeadership(s, e.Term, e.LeaderID); s.onLeader == nil {
				continue
			}
			l := Leadership{Shard: e.ShardID, Term: e.Term, Last: s.peers.broker(n.inbox.lastLeader(e.ShardID))}
			if e.LeaderID != raftio.NoLeader {
				l.Leader, l.Self = s.peers.broker(e.LeaderID), e.LeaderID == s.self
				l.Last = l.Leader
			}
			s.onLeader(l)
		}
	}
}

// members tells who was removed, and notes which local learners are voters now.
func (n *Node) members() {
	removed, changed := n.inbox.takeMembers()
	for _, r := range removed {
		n.wg.Go(func() { n.retire(r) })
		s, ok := n.shard(r.ShardID)
		if !ok || s.self != r.ReplicaID {
			continue
		}
		s.removed.Store(true)
		if e, ok := n.inbox.newest(s.id); ok {
			n.wg.Go(func() { n.resign(s, e.Term) })
		}
		if s.onRemoved != nil {
			s.onRemoved()
		}
	}
	for id := range changed {
		if s, ok := n.shard(id); ok {
			n.noteMembers(s)
		}
	}
	if len(changed) == 0 || n.learners.Load() == 0 || !n.gate.enter() {
		return
	}
	defer n.gate.leave()
	for _, info := range n.shardInfo() {
		s, ok := n.shard(info.ShardID)
		if _, votes := info.Replicas[info.ReplicaID]; ok && votes && s.self == info.ReplicaID && s.learner.CompareAndSwap(true, false) {
			n.learners.Add(-1)
		}
	}
}

// retire stops a replica that has applied its own removal, which ends its open proposals. It may wait for the disk, behind a replica that starts.
func (n *Node) retire(r raftio.NodeInfo) {
	if !n.gate.enter() {
		return
	}
	defer n.gate.leave()
	if s, ok := n.shard(r.ShardID); ok && s.self == r.ReplicaID {
		n.noteStopped(s)
	}
	_ = n.nh.StopReplica(r.ShardID, r.ReplicaID) // its owner may have been faster
}

// shardInfo returns what the local replicas know of their shards, among it their voters. Dragonboat has it only for all of
// them at once. To be called inside the gate.
func (n *Node) shardInfo() []dragonboat.ShardInfo {
	return n.nh.GetNodeHostInfo(dragonboat.NodeHostInfoOption{SkipLogInfo: true}).ShardInfoList
}

// votes reports whether a replica is a voter of a shard, as far as the local replica knows. One that was stays one until it is removed. Who
// is not known as such is looked for among all shards at once, so that many hand-overs cost one look.
func (n *Node) votes(s *shard, replica uint64) bool {
	if s.peers.votes(replica) {
		return true
	}
	if !n.gate.enter() {
		return false
	}
	defer n.gate.leave()
	for _, info := range n.shardInfo() {
		if of, ok := n.shard(info.ShardID); ok {
			of.peers.noteVoters(info.Replicas)
		}
	}
	return s.peers.votes(replica)
}
