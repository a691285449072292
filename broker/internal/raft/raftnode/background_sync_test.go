package raftnode

import (
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/lni/dragonboat/v4/raftio"
	pb "github.com/lni/dragonboat/v4/raftpb"
	"github.com/lni/dragonboat/v4/statemachine"
	"github.com/stretchr/testify/require"
)

// slowReplica stands for the disk, the network and the state machine of a replica whose log ends at entry 1.
type slowReplica struct {
	raftio.ILogDB
	node     *Node
	shard    *shard
	finished chan error // ends a background sync
	sent     sentMessages
	machine  appliedIndex
}

func (*slowReplica) SaveRaftState([]pb.Update, uint64) error { return nil }
func (*slowReplica) Append([]pb.Update) (bool, error)        { return false, nil }
func (*slowReplica) SlowDisk() bool                          { return true }
func (r *slowReplica) Sync() error                           { return <-r.finished }

type sentMessages struct {
	raftio.IConnection
	mu   sync.Mutex
	list []pb.Message
}

func (s *sentMessages) SendMessageBatch(b pb.MessageBatch) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.list = append(s.list, b.Requests...)
	return nil
}

type appliedIndex struct {
	statemachine.IOnDiskStateMachine
	atomic.Uint64
}

func (a *appliedIndex) Update(entries []statemachine.Entry) ([]statemachine.Entry, error) {
	a.Store(entries[len(entries)-1].Index)
	return entries, nil
}

// withUnsyncedEntries calls test while entry 2 is being synced, and entry 3 waits for the next sync.
func withUnsyncedEntries(t *testing.T, test func(*testing.T, *slowReplica)) {
	synctest.Test(t, func(t *testing.T) {
		r := &slowReplica{shard: &shard{id: testShard, self: 1}, finished: make(chan error)}
		n := &Node{saves: newSaveTimes(1), files: &timedFS{}, metrics: newMetrics(), ticker: newTicker(), shards: map[uint64]*shard{testShard: r.shard}}
		ledger := &Ledger{logs: map[uint64]*ledgerLog{testShard: {LogState: LogState{Replica: 1}}}}
		n.logs = &timedLogDB{ILogDB: r, syncer: &n.syncer, saves: n.saves, metrics: n.metrics, ledger: ledger}
		r.node, n.syncer.node, n.syncer.journal = n, n, r
		defer close(r.finished)
		for index := range uint64(3) {
			require.NoError(t, r.save(index+1))
		}
		test(t, r)
	})
}

func (r *slowReplica) save(index uint64) error {
	e := pb.Entry{Index: index, Term: 1, Type: pb.EncodedEntry, Cmd: []byte{plainCommand, 1}}
	u := pb.Update{ShardID: testShard, ReplicaID: 1, State: pb.State{Term: 1, Commit: index}, EntriesToSave: []pb.Entry{e}}
	return barrierLogDB{r.node.logs, r.node}.SaveRaftState([]pb.Update{u}, 1)
}

func (r *slowReplica) send(m pb.Message) {
	m.ShardID, m.From, m.Term = testShard, 1, 1
	_ = (&barrierConnection{node: r.node, conn: &r.sent}).SendMessageBatch(pb.MessageBatch{Requests: []pb.Message{m}})
}

func (r *slowReplica) apply(index uint64) error {
	_, err := guardedPartition{&r.machine, r.node, r.shard, nil}.Update([]statemachine.Entry{{Index: index}})
	return err
}

func (r *slowReplica) finishSync(err error) {
	r.finished <- err
	synctest.Wait()
}

func TestNothingReliesOnAnUnsyncedEntry(t *testing.T) {
	for _, m := range []pb.Message{{Type: pb.ReplicateResp, LogIndex: 3}, {Type: pb.Replicate, Commit: 3}} {
		withUnsyncedEntries(t, func(t *testing.T, r *slowReplica) {
			r.send(m)
			go func() { _ = r.apply(3) }()
			r.finishSync(nil)
			require.True(t, r.node.Ledger().Hold(1, time.Hour))
			r.finishSync(nil)
			require.Empty(t, r.sent.list)
			require.Zero(t, r.machine.Load())

			r.node.Ledger().Release(1)
			synctest.Wait()
			require.Len(t, r.sent.list, 1)
			require.EqualValues(t, 3, r.machine.Load())
			require.Equal(t, Position{1, 3}, r.node.Ledger().logs[testShard].Last)
		})
	}
}

func TestReplicationAndReadsDoNotWaitForASync(t *testing.T) {
	withUnsyncedEntries(t, func(t *testing.T, r *slowReplica) {
		r.send(pb.Message{Type: pb.Heartbeat, Commit: 3, LogIndex: 3})
		r.send(pb.Message{Type: pb.Replicate, LogIndex: 2, Commit: 1})
		require.Len(t, r.sent.list, 2)
		require.EqualValues(t, 1, r.sent.list[0].Commit)
		require.EqualValues(t, 1, r.sent.list[0].LogIndex, "a follower would count as stale until it has applied this index")
		require.NoError(t, r.apply(1))
	})
}

func TestAStoppedReplicaAcknowledgesNoUnsyncedEntry(t *testing.T) {
	withUnsyncedEntries(t, func(t *testing.T, r *slowReplica) {
		clear(r.node.shards)
		r.send(pb.Message{Type: pb.ReplicateResp, LogIndex: 3})
		require.Empty(t, r.sent.list)
	})
}

func TestARemovedLeaderAnnouncesNoUnsyncedCommit(t *testing.T) {
	withUnsyncedEntries(t, func(t *testing.T, r *slowReplica) {
		r.shard.removed.Store(true)
		r.send(pb.Message{Type: pb.Replicate, LogIndex: 2, Commit: 2})
		require.Empty(t, r.sent.list)
		r.finishSync(nil)
		require.Len(t, r.sent.list, 1)
	})
}

func TestABackgroundSyncThatHangsAndFailsStopsEverything(t *testing.T) {
	withUnsyncedEntries(t, func(t *testing.T, r *slowReplica) {
		r.send(pb.Message{Type: pb.ReplicateResp, LogIndex: 2})
		time.Sleep(time.Second)
		require.Equal(t, time.Second, r.node.StalledFor())
		saved := make(chan error, 1)
		go func() { saved <- r.save(4) }()
		synctest.Wait()
		require.Empty(t, saved)

		r.finishSync(ErrDamaged)
		require.ErrorIs(t, <-saved, ErrDamaged)
		require.ErrorIs(t, r.apply(3), ErrDamaged)
		require.Empty(t, r.sent.list)
	})
}
