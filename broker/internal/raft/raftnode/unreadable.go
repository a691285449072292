package raftnode

import (
	"io"
	"math"
	"slices"
	"sync"
	"sync/atomic"

	pb "github.com/lni/dragonboat/v4/raftpb"
	"github.com/lni/dragonboat/v4/statemachine"
)

// Dragonboat cannot handle an entry that it cannot read: a leader takes the error for compaction and sends a snapshot
// that it may not have, and every other reader panics. So the node stops that replica, and until it has stopped,
// Dragonboat gets placeholders. A placeholder never leaves the node and never reaches a state machine (Inv9).

// placeholderKey marks a placeholder. Keys of proposals are random.
const placeholderKey = math.MaxUint64

// failShard stops the local replica of a shard because its log cannot be read, and then calls Config.OnFailed. It does
// not block.
func (n *Node) failShard(id uint64, err error) {
	if s, ok := n.shard(id); ok {
		n.fail(s, err)
	}
}

func (n *Node) fail(s *shard, err error) {
	if s.failed.Swap(true) {
		return
	}
	if running, _ := n.shard(s.id); running != s { // it is being stopped already
		return
	}
	n.muted.add(s.id)
	go func() {
		if n.Stop(s.id) == nil && n.cfg.OnFailed != nil { // otherwise the caller or Close has stopped it
			n.cfg.OnFailed(s.id, err)
		}
	}()
}

// IterateEntries implements raftio.ILogDB.
func (db *timedLogDB) IterateEntries(entries []pb.Entry, size, shard, replica, low, high, maxSize uint64) ([]pb.Entry, uint64, error) {
	read, readSize, err := db.ILogDB.IterateEntries(entries, size, shard, replica, low, high, maxSize)
	if err == nil {
		return read, readSize, nil
	}
	db.fail(shard, err)
	var term uint64 // of the placeholders in this run of unreadable entries
	for index := low; index < high && (index == low || size <= maxSize); index++ {
		e, ok := db.entry(shard, replica, index)
		if ok {
			term = 0
		} else {
			if term == 0 {
				term = db.termAfter(shard, replica, index)
			}
			e = pb.Entry{Index: index, Term: term, Key: placeholderKey, ClientID: 1, Cmd: []byte{0}}
		}
		entries, size = append(entries, e), size+uint64(e.SizeUpperLimit())
	}
	return entries, size, nil
}

func (db *timedLogDB) entry(shard, replica, index uint64) (pb.Entry, bool) {
	read, _, err := db.ILogDB.IterateEntries(nil, 0, shard, replica, index, index+1, math.MaxUint64)
	if err != nil || len(read) == 0 {
		return pb.Entry{}, false
	}
	return read[0], true
}

// termAfter returns the term of the first readable entry above an index, or the replica's term. Dragonboat panics if
// terms fall.
func (db *timedLogDB) termAfter(shard, replica, index uint64) uint64 {
	state, _ := db.ReadRaftState(shard, replica, index) // without a state there are no entries
	for i := range state.EntryCount {
		if e, ok := db.entry(shard, replica, index+1+i); ok {
			return e.Term
		}
	}
	return max(state.State.Term, firstTerm)
}

// failedShards holds the shards whose replica has failed and was not restarted. Dragonboat may still try to send
// messages that it has built from placeholders.
type failedShards struct {
	ever   atomic.Bool
	shards sync.Map // of struct{}, by shard
}

func (f *failedShards) add(shard uint64) {
	f.shards.Store(shard, struct{}{})
	f.ever.Store(true)
}

// filter removes the messages of failed replicas from an outgoing batch.
func (f *failedShards) filter(batch *pb.MessageBatch) {
	if !f.ever.Load() {
		return
	}
	keepMessages(batch, func(msg *pb.Message) bool {
		_, failed := f.shards.Load(msg.ShardID)
		return !failed && !slices.ContainsFunc(msg.Entries, func(e pb.Entry) bool { return e.Key == placeholderKey })
	})
}

// skips reports whether the replica has failed, so that its state machine must get no entry. In that case it first
// waits until the replica has stopped, so that no proposer takes the missing result for an answer.
func (n *Node) skips(s *shard) bool {
	if !s.failed.Load() {
		return false
	}
	select {
	case <-s.stopped:
	case <-n.stop:
	}
	return true
}

// guardedPartition keeps entries from the state machine of a replica that has failed. It also makes the replica fail
// when the state machine finds its own files damaged, at which Dragonboat would panic.
type guardedPartition struct {
	statemachine.IOnDiskStateMachine
	node    *Node
	shard   *shard
	damaged func(error) bool // Start.Damaged
}

// fails reports whether the replica has failed, with this error or an earlier one. If so, it first waits until the
// replica has stopped.
func (g guardedPartition) fails(err error) bool {
	if err != nil && g.damaged != nil && g.damaged(err) {
		g.node.fail(g.shard, err)
	}
	return g.node.skips(g.shard)
}

// Update implements statemachine.IOnDiskStateMachine.
func (g guardedPartition) Update(entries []statemachine.Entry) ([]statemachine.Entry, error) {
	if g.fails(nil) {
		return entries, nil
	}
	g.node.readyToApply.pad(g.shard.id) // A step signals the worker both before and after it saves.
	if n := len(entries); n > 0 {
		if err := g.node.syncer.await(g.shard, entries[n-1].Index); err != nil {
			return nil, err
		}
	}
	results, err := g.IOnDiskStateMachine.Update(entries)
	if err != nil && g.fails(err) {
		return entries, nil
	}
	return results, err
}

// Sync implements statemachine.IOnDiskStateMachine.
func (g guardedPartition) Sync() error {
	if err := g.IOnDiskStateMachine.Sync(); err != nil && !g.fails(err) {
		return err
	}
	return nil
}

// RecoverFromSnapshot implements statemachine.IOnDiskStateMachine.
func (g guardedPartition) RecoverFromSnapshot(r io.Reader, stop <-chan struct{}) error {
	err := g.IOnDiskStateMachine.RecoverFromSnapshot(r, stop)
	if err != nil && g.fails(err) {
		return statemachine.ErrSnapshotStopped
	}
	return err
}

// guardedMeta keeps entries from the state machine of the metadata once its replica has failed.
type guardedMeta struct {
	statemachine.IStateMachine
	node  *Node
	shard *shard
}

// Update implements statemachine.IStateMachine.
func (g guardedMeta) Update(e statemachine.Entry) (statemachine.Result, error) {
	if g.node.skips(g.shard) {
		return statemachine.Result{}, nil
	}
	g.node.restoreSnapshotDir(MetaShard) // any entry may make Dragonboat take a snapshot
	return g.IStateMachine.Update(e)
}
