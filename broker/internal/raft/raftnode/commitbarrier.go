package raftnode

import (
	"context"
	"sync"

	"github.com/lni/dragonboat/v4/config"
	"github.com/lni/dragonboat/v4/raftio"
	pb "github.com/lni/dragonboat/v4/raftpb"
)

// commitBarrier keeps a leader's Replicate messages from leaving until the term and the commit index that they carry
// are saved here (Inv8). It also keeps a follower's acknowledgements until a background sync has made their entries
// durable.
//
// The whole message waits. Lowering only its commit index would not be safe: a sole voter can win a term and append
// entries in one step. If it crashes before the save, it wins the same term again and writes other entries at the same
// indexes, and a learner that holds the first ones cannot tell them apart. Waiting also delivers the commit index
// together with the entries, so the learner applies them without another message.
//
// Bound: the messages of one step, or of those within maxUnsyncedAge. Safe for concurrent use.
type commitBarrier struct {
	mu       sync.Mutex
	term     uint64        // newest term saved since the replica started; guarded by mu
	index    uint64        // the saved log reaches at least this index; guarded by mu
	unsynced uint64        // how many entries after index await a background sync; guarded by mu
	held     []heldMessage // in the order of sending; guarded by mu
}

// heldMessage is a batch of one message, and the connection that it was sent on.
type heldMessage struct {
	batch pb.MessageBatch
	conn  *barrierConnection
}

// covers reports whether a message relies only on what is saved. The step that made a message of an older term has
// saved its update. Called with mu held.
func (b *commitBarrier) covers(m *pb.Message) bool {
	if m.Type == pb.ReplicateResp {
		return b.unsynced == 0 || m.Reject || m.LogIndex <= b.index
	}
	return m.Term < b.term || m.Term == b.term && m.Commit <= b.index
}

// open reports whether a message may leave at once, without overtaking one that is held.
func (b *commitBarrier) open(m *pb.Message) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return len(b.held) == 0 && b.covers(m)
}

// hold sends a message once it is covered, which it may be already.
func (b *commitBarrier) hold(h heldMessage) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.held = append(b.held, h)
	b.release()
}

// saved records a durable update and sends the messages that waited for it.
func (b *commitBarrier) saved(u *pb.Update) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.unsynced > 0 { // The update was only appended, so it has no new term.
		return
	}
	// A snapshot or new entries replace the end of the log, so the index can fall.
	if !pb.IsEmptySnapshot(u.Snapshot) {
		b.index = u.Snapshot.Index
	}
	if n := len(u.EntriesToSave); n > 0 {
		b.index = u.EntriesToSave[n-1].Index
	}
	// A restarted replica may have saved no entry yet when it wins an election. Its saved commit index lets its first
	// messages pass.
	b.term, b.index = max(b.term, u.Term), max(b.index, u.Commit)
	b.release()
}

// endsAt reports whether the log is known to end at an index.
func (b *commitBarrier) endsAt(index uint64) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.term != 0 && b.index+b.unsynced == index
}

// appended records that the log has grown to an index, without a sync.
func (b *commitBarrier) appended(last uint64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.unsynced = last - b.index
}

// synced records that an append has become durable, and sends the messages that waited for it.
func (b *commitBarrier) synced(last uint64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.index, b.unsynced = last, b.index+b.unsynced-last
	b.release()
}

// durablePart lowers an index so that it covers no entry that awaits a background sync.
func (b *commitBarrier) durablePart(index uint64) uint64 {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.unsynced > 0 {
		return min(index, b.index)
	}
	return index
}

// release sends the covered messages in order. Called with mu held, so that later messages cannot overtake them.
func (b *commitBarrier) release() {
	for len(b.held) > 0 && b.covers(&b.held[0].batch.Requests[0]) {
		_ = b.held[0].conn.forward(b.held[0].batch) // Raft repeats a lost message
		b.held[0] = heldMessage{}
		b.held = b.held[1:]
	}
}

// barrierFactory makes a log storage that reports each completed save to the barrier of its shard.
type barrierFactory struct {
	config.LogDBFactory
	node *Node
}

// Create implements config.LogDBFactory.
func (f barrierFactory) Create(cfg config.NodeHostConfig, cb config.LogDBCallback, dirs, wals []string) (raftio.ILogDB, error) {
	db, err := f.LogDBFactory.Create(cfg, cb, dirs, wals)
	if err != nil {
		return nil, err
	}
	return barrierLogDB{db, f.node}, nil
}

type barrierLogDB struct {
	raftio.ILogDB
	node *Node
}

// SaveRaftState implements raftio.ILogDB. After a failed save the messages stay held.
func (db barrierLogDB) SaveRaftState(updates []pb.Update, worker uint64) error {
	db.node.readyToStep.pad(0) // every round of the step worker comes here
	db.node.steps.Add(1)
	if err := db.ILogDB.SaveRaftState(updates, worker); err != nil {
		return err
	}
	db.node.ticker.unstepped.Store(0)
	for i := range updates {
		if s, ok := db.node.shard(updates[i].ShardID); ok && s.self == updates[i].ReplicaID {
			s.barrier.saved(&updates[i])
			db.node.noteSaved(s, &updates[i])
		}
	}
	return nil
}

// barrierTransport passes outgoing messages through the barriers of their shards.
type barrierTransport struct {
	raftio.ITransport
	node *Node
}

// GetConnection implements raftio.ITransport.
func (t barrierTransport) GetConnection(ctx context.Context, target string) (raftio.IConnection, error) {
	conn, err := t.ITransport.GetConnection(ctx, target)
	if err != nil {
		return nil, err
	}
	return &barrierConnection{node: t.node, conn: conn}, nil
}

// barrierConnection is used by Dragonboat's sending goroutine, and by the step worker when it releases messages.
type barrierConnection struct {
	node *Node

	mu     sync.Mutex
	conn   raftio.IConnection // not safe for concurrent use; guarded by mu
	closed bool               // guarded by mu
}

// SendMessageBatch implements raftio.IConnection. It never waits for a save, since other shards share the connection.
func (c *barrierConnection) SendMessageBatch(batch pb.MessageBatch) error {
	all, from := batch.Requests, 0
	for i := range all {
		m := &all[i]
		s, passes := c.node.passesBarrier(m)
		if passes {
			continue
		}
		// Earlier messages go first, because the save may complete and release this one at any moment.
		batch.Requests, from = all[from:i], i+1
		if err := c.forward(batch); err != nil {
			return err
		}
		if s != nil { // otherwise the message is dropped: nothing reports the saves of a stopped replica
			batch.Requests = []pb.Message{*m} // Dragonboat reuses the slice
			s.barrier.hold(heldMessage{batch, c})
		}
	}
	batch.Requests = all[from:]
	return c.forward(batch)
}

// passesBarrier reports whether a message may leave at once, and returns its sender if that runs. It lowers the commit
// index of a heartbeat instead of delaying it, so that reads do not wait for the disk.
func (n *Node) passesBarrier(m *pb.Message) (*shard, bool) {
	if m.Type != pb.Replicate && m.Type != pb.ReplicateResp && m.Type != pb.Heartbeat {
		return nil, true
	}
	s, running := n.shard(m.ShardID)
	switch {
	case !running || s.self != m.From:
		return nil, m.Type != pb.Replicate && n.syncer.idle()
	case m.Type == pb.Heartbeat:
		m.Commit, m.LogIndex = s.barrier.durablePart(m.Commit), s.barrier.durablePart(m.LogIndex) // see stampHeartbeats
		return s, true
	case m.Type == pb.Replicate && len(m.Entries) == 0 && s.removed.Load(): // see answerForRemoved
		return s, s.barrier.durablePart(m.Commit) == m.Commit
	}
	return s, s.barrier.open(m)
}

// forward hands a batch to the network, which does not block.
func (c *barrierConnection) forward(batch pb.MessageBatch) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed || len(batch.Requests) == 0 {
		return nil
	}
	return c.conn.SendMessageBatch(batch)
}

// Close implements raftio.IConnection. Messages that are still held for this connection are lost.
func (c *barrierConnection) Close() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.closed = true
	c.conn.Close()
}
