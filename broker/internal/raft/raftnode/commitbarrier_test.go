package raftnode

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/lni/dragonboat/v4/config"
	"github.com/lni/dragonboat/v4/raftio"
	pb "github.com/lni/dragonboat/v4/raftpb"
	sm "github.com/lni/dragonboat/v4/statemachine"
	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/raft/raftnet"
	"github.com/trunkline/trunkline/broker/internal/storage/storefs"
	"github.com/trunkline/trunkline/protocol"
)

// stallingCluster is a cluster in which a test can stop the saves of broker 1 before they write anything, and drop its heartbeats.
type stallingCluster struct {
	*cluster
	next         atomic.Pointer[stall]
	noHeartbeats atomic.Bool
	hiddenCommit atomic.Uint64 // if not 0, messages that commit this index are dropped
}

// stall stops the next save that carries entries.
type stall struct {
	reached chan struct{}
	last    uint64 // index of the last entry of the save; set before reached is closed
	resumed chan struct{}
	resume  func()
}

func newStallingCluster(t *testing.T, brokers, founders protocol.BrokerID) *stallingCluster {
	c := &stallingCluster{cluster: newClusterOf(t, t.TempDir(), brokers, founders)}
	c.disks = map[protocol.BrokerID]*storefs.Mem{}
	c.adjust = func(cfg *Config) {
		cfg.ProposalTimeout = soon
		if network, ok := cfg.Net.(*raftnet.Network); ok && cfg.Self == 1 {
			cfg.LogDB, cfg.Net = stallingFactory{cfg.LogDB, c}, mutingNetwork{network, c}
		}
	}
	return c
}

func (c *stallingCluster) stallNextSave() *stall {
	s := &stall{reached: make(chan struct{}), resumed: make(chan struct{})}
	s.resume = sync.OnceFunc(func() { close(s.resumed) })
	c.t.Cleanup(s.resume)
	c.next.Store(s)
	return s
}

func (s *stall) await(t testT) {
	t.Helper()
	select {
	case <-s.reached:
	case <-time.After(soon):
		require.Fail(t, "the leader began no save")
	}
}

// proposeStalled has broker 1 propose a command, and returns when the save of it has stalled.
func (c *stallingCluster) proposeStalled(shard uint64, cmd []byte) (*stall, <-chan Result) {
	s, node, ctx, result := c.stallNextSave(), c.brokers[1].node, c.context(), make(chan Result, 1)
	go func() {
		r, _ := node.ProposeWait(ctx, shard, cmd) // after an error the outcome is not Committed
		result <- r
	}()
	s.await(c.t)
	return s, result
}

// awaitHeldOrSaved returns when the Replicate message of a stalled save waits at the barrier, or when a follower has saved its entries.
func (c *stallingCluster) awaitHeldOrSaved(shard uint64, s *stall, follower *testBroker) (held bool) {
	leader, ok := c.brokers[1].node.shard(shard)
	require.True(c.t, ok)
	isHeld := func() bool {
		leader.barrier.mu.Lock()
		defer leader.barrier.mu.Unlock()
		return len(leader.barrier.held) > 0
	}
	require.Eventually(c.t, func() bool {
		last, _ := follower.node.LastIndex(shard)
		return isHeld() || last >= s.last
	}, soon, time.Millisecond)
	return isHeld()
}

// crash ends broker 1 during a stalled save, of which nothing reaches its disk.
func (c *stallingCluster) crash(s *stall) {
	require.NoError(c.t, c.brokers[1].net.Close())
	c.crashDisk(1)
	s.resume()
	c.kill(1)
}

// startLearner adds a learner to the partition, and returns when it has the whole log and the leader sends it new entries at once.
func (c *stallingCluster) startLearner(id protocol.BrokerID, epoch protocol.Epoch) *testBroker {
	c.addLearner(Replica{Broker: id, ReplicaID: joined(id, 1)})
	learner := c.run(c.open(id), joined(id, 1))
	c.publish(c.brokers[1], epoch, 100, 2, 100)
	c.same(c.brokers[1], learner)
	c.awaitMatch(testShard, joined(id, 1))
	return learner
}

// awaitMatch returns when the Raft of broker 1 has handled a replica's acknowledgement of the whole log.
func (c *stallingCluster) awaitMatch(shard, replica uint64) {
	leader := c.brokers[1].node
	require.Eventually(c.t, func() bool {
		last, _ := leader.LastIndex(shard)
		match, _, _ := leader.Progress(shard, replica)
		return match >= last
	}, soon, time.Millisecond)
	_, err := leader.Membership(c.context(), shard) // takes another step
	require.NoError(c.t, err)
}

type stallingFactory struct {
	config.LogDBFactory
	c *stallingCluster
}

func (f stallingFactory) Create(cfg config.NodeHostConfig, cb config.LogDBCallback, dirs, wals []string) (raftio.ILogDB, error) {
	db, err := f.LogDBFactory.Create(cfg, cb, dirs, wals)
	return stallingLogDB{db, f.c}, err
}

type stallingLogDB struct {
	raftio.ILogDB
	c *stallingCluster
}

func (db stallingLogDB) SaveRaftState(updates []pb.Update, worker uint64) error {
	if at := slices.IndexFunc(updates, func(u pb.Update) bool { return len(u.EntriesToSave) > 0 }); at >= 0 {
		if s := db.c.next.Swap(nil); s != nil {
			entries := updates[at].EntriesToSave
			s.last = entries[len(entries)-1].Index
			close(s.reached)
			<-s.resumed
		}
	}
	return db.ILogDB.SaveRaftState(updates, worker)
}

type mutingNetwork struct {
	*raftnet.Network
	c *stallingCluster
}

func (n mutingNetwork) Factory() config.TransportFactory {
	return mutingFactory{n.Network.Factory(), n.c}
}

type mutingFactory struct {
	config.TransportFactory
	c *stallingCluster
}

func (f mutingFactory) Create(cfg config.NodeHostConfig, h raftio.MessageHandler, chunks raftio.ChunkHandler) raftio.ITransport {
	return mutingTransport{f.TransportFactory.Create(cfg, h, chunks), f.c}
}

type mutingTransport struct {
	raftio.ITransport
	c *stallingCluster
}

func (t mutingTransport) GetConnection(ctx context.Context, target string) (raftio.IConnection, error) {
	conn, err := t.ITransport.GetConnection(ctx, target)
	return mutingConnection{conn, t.c}, err
}

type mutingConnection struct {
	raftio.IConnection
	c *stallingCluster
}

func (c mutingConnection) SendMessageBatch(batch pb.MessageBatch) error {
	if hidden := c.c.hiddenCommit.Load(); hidden != 0 {
		batch.Requests = slices.DeleteFunc(slices.Clone(batch.Requests), func(m pb.Message) bool { return m.Commit >= hidden })
	}
	if c.c.noHeartbeats.Load() {
		batch.Requests = slices.DeleteFunc(slices.Clone(batch.Requests), func(m pb.Message) bool { return m.Type == pb.Heartbeat })
	}
	return c.IConnection.SendMessageBatch(batch)
}

// TestSoleVoterSavesBeforeAnyoneApplies stalls the save of a sole voter. Neither it nor its learner applies the entry, and the proposal
// is not answered. After the save the learner applies the entry without a heartbeat or another proposal.
func TestSoleVoterSavesBeforeAnyoneApplies(t *testing.T) {
	for name, founders := range map[string]protocol.BrokerID{"founded alone": 1, "shrunk from two voters": 2} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := newStallingCluster(t, 3, founders)
			for id := range founders {
				c.start(id + 1)
			}
			voter := c.brokers[1]
			_, epoch := c.elect(voter)
			if founders == 2 {
				c.removeReplica(2)
			}
			learner := c.startLearner(3, epoch)
			c.noHeartbeats.Store(true)

			s, result := c.proposeStalled(testShard, c.batch(epoch, 1, 0, 100))
			require.True(t, c.awaitHeldOrSaved(testShard, s, learner), "the learner got an entry that the voter has not saved")
			require.Less(t, learner.machine.Applied(), s.last)
			require.Less(t, voter.machine.Applied(), s.last)
			require.Empty(t, result)

			s.resume()
			require.Equal(t, Committed, (<-result).Outcome)
			c.same(voter, learner)
			require.Equal(t, s.last, learner.machine.Applied())
		})
	}
}

// TestSoleMetadataVoterSavesBeforeAnyoneApplies checks the same for a cluster that grows from one founder.
func TestSoleMetadataVoterSavesBeforeAnyoneApplies(t *testing.T) {
	c := newStallingCluster(t, 2, 1)
	voter, learner := c.open(1), c.open(2)
	create := func(uint64, uint64) sm.IStateMachine { return &register{} }
	require.NoError(t, voter.node.StartMeta(Start{Replicas: c.replicas}, create))
	require.NoError(t, learner.node.StartMeta(Start{Join: true}, create))
	var e elections
	require.Eventually(t, func() bool {
		e.stand(voter, MetaShard)
		r, err := voter.node.ProposeWait(c.context(), MetaShard, []byte("saved"))
		return err == nil && r.Outcome == Committed
	}, soon, campaignEvery)
	m, err := voter.node.Membership(c.context(), MetaShard)
	require.NoError(t, err)
	require.NoError(t, voter.node.AddLearner(c.context(), MetaShard, Replica{Broker: 2, ReplicaID: 2}, m.ConfigChangeID))
	holds := func(b *testBroker, want string) bool {
		v, err := b.node.StaleRead(MetaShard, nil)
		return err == nil && v == want
	}
	require.Eventually(t, func() bool { return holds(learner, "saved") }, soon, time.Millisecond)
	c.awaitMatch(MetaShard, 2)
	c.noHeartbeats.Store(true)

	s, result := c.proposeStalled(MetaShard, []byte("stalled"))
	require.True(t, c.awaitHeldOrSaved(MetaShard, s, learner), "the learner got an entry that the voter has not saved")
	require.True(t, holds(learner, "saved"))
	require.True(t, holds(voter, "saved"))
	s.resume()
	require.Equal(t, Committed, (<-result).Outcome)
	require.Eventually(t, func() bool { return holds(learner, "stalled") }, soon, time.Millisecond)
}

// TestSoleVoterCrashesDuringSave restarts a sole voter without the entry that it was saving. Its learner must follow the new entries
// at the same indexes, and the two must take records after the promotion.
func TestSoleVoterCrashesDuringSave(t *testing.T) {
	c := newStallingCluster(t, 2, 1)
	_, epoch := c.elect(c.start(1))
	learner := c.startLearner(2, epoch)
	s, _ := c.proposeStalled(testShard, c.batch(epoch, 1, 0, 100))
	c.awaitHeldOrSaved(testShard, s, learner)
	c.crash(s)

	voter := c.start(1)
	c.same(c.write(2, 3), learner)
	c.promote(Replica{Broker: 2, ReplicaID: joined(2, 1)})
	c.write(3, 3)
	c.same(voter, learner)
}

// TestSoleVoterCrashesBeforeItSavesItsTerm has a sole voter win a term and append an entry in one step, and crash before the save. It
// then wins the same term again and writes another entry at that index, which only a learner without the first one can accept.
func TestSoleVoterCrashesBeforeItSavesItsTerm(t *testing.T) {
	c := newStallingCluster(t, 2, 1)
	_, epoch := c.elect(c.start(1))
	learner := c.startLearner(2, epoch)
	voter := c.brokers[1]
	applied := voter.machine.Applied()
	led, _ := voter.node.Leader(testShard)
	voter.node.deliver([]pb.Message{{Type: pb.NoOP, ShardID: testShard, From: joined(2, 1), To: 1, Term: led.Term + 1}})
	before := voter.await(t, "a follower, as after a restart", func(l Leadership) bool { return l.Term > led.Term })

	// The first save of another shard keeps the step worker busy, so that the election and the proposal meet in its next step.
	busy := c.stallNextSave()
	require.NoError(t, voter.node.StartMeta(Start{Replicas: c.replicas}, func(uint64, uint64) sm.IStateMachine { return &register{} }))
	busy.await(t)
	s := c.stallNextSave()
	voter.node.deliver([]pb.Message{{Type: pb.TimeoutNow, ShardID: testShard, From: 1, To: 1, Term: before.Term}})
	_, err := voter.node.nh.Propose(voter.node.nh.GetNoOPSession(testShard), c.batch(epoch, 2, 0, 100), soon)
	require.NoError(t, err)
	busy.resume()
	s.await(t)
	require.Equal(t, applied+2, s.last, "the save holds the term's first entry and the proposal")
	c.awaitHeldOrSaved(testShard, s, learner)
	c.crash(s)

	voter = c.start(1)
	_, epoch = c.elect(voter)
	c.publish(voter, epoch, 1, 3, 100)
	c.same(voter, learner)
}

// TestSeveralVotersReplicateDuringTheSave checks that the barrier costs groups of several voters nothing: followers save an entry while
// the leader does. Nobody applies it before the leader's save, although the leader counts its own copy.
func TestSeveralVotersReplicateDuringTheSave(t *testing.T) {
	for name, voters := range map[string]protocol.BrokerID{"two": 2, "three": 3} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := newStallingCluster(t, voters, voters)
			for id := range voters {
				c.start(id + 1)
			}
			leader, follower := c.brokers[1], c.brokers[2]
			_, epoch := c.elect(leader)
			c.awaitMatch(testShard, 2)

			s, result := c.proposeStalled(testShard, c.batch(epoch, 1, 0, 100))
			require.False(t, c.awaitHeldOrSaved(testShard, s, follower), "the entry waits for the leader's save")
			require.Eventually(t, func() bool {
				match, _, _ := leader.node.Progress(testShard, 2)
				return match >= s.last
			}, soon, time.Millisecond)
			for _, b := range c.brokers {
				require.Less(t, b.machine.Applied(), s.last, "broker %d", b.id)
			}
			require.Empty(t, result)

			s.resume()
			require.Equal(t, Committed, (<-result).Outcome)
			c.same(leader, follower)
		})
	}
}

// recordingConnection lists the Hint of each message that it is given.
type recordingConnection struct{ sent []uint64 }

func (c *recordingConnection) Close() {}

func (c *recordingConnection) SendMessageBatch(batch pb.MessageBatch) error {
	for _, m := range batch.Requests {
		c.sent = append(c.sent, m.Hint)
	}
	return nil
}

// resultLogDB answers each save with err.
type resultLogDB struct {
	raftio.ILogDB
	err error
}

func (db resultLogDB) SaveRaftState([]pb.Update, uint64) error { return db.err }

func TestCommitBarrier(t *testing.T) {
	const other, stopped = testShard + 1, testShard + 2
	node := &Node{ticker: newTicker(), shards: map[uint64]*shard{testShard: {self: 1}, other: {self: 1}}}
	wire := &recordingConnection{}
	conn := &barrierConnection{node: node, conn: wire}
	replicate := func(label, shard, term, commit uint64) pb.Message {
		return pb.Message{Type: pb.Replicate, Hint: label, ShardID: shard, From: 1, Term: term, Commit: commit}
	}
	send := func(msgs ...pb.Message) {
		require.NoError(t, conn.SendMessageBatch(pb.MessageBatch{Requests: msgs}))
		clear(msgs) // as Dragonboat reuses them
	}
	save := func(shard, term, commit, last uint64, err error) {
		u := pb.Update{ShardID: shard, ReplicaID: 1, State: pb.State{Term: term, Commit: commit}}
		if last > 0 {
			u.EntriesToSave = []pb.Entry{{Index: last}}
		}
		require.ErrorIs(t, barrierLogDB{resultLogDB{err: err}, node}.SaveRaftState([]pb.Update{u}, 1), err)
	}
	sent := func(why string, want ...uint64) {
		t.Helper()
		require.Equal(t, want, wire.sent, why)
		wire.sent = nil
	}

	save(testShard, 2, 10, 0, nil)
	save(other, 2, 5, 8, nil)
	send(replicate(1, testShard, 2, 10), replicate(2, testShard, 2, 11), replicate(3, other, 2, 8), replicate(4, testShard, 2, 12),
		pb.Message{Type: pb.Heartbeat, Hint: 5, ShardID: testShard}, replicate(6, stopped, 1, 0))
	sent("other shards and other messages do not wait", 1, 3, 5)
	save(testShard, 2, 12, 12, errors.New("disk full"))
	sent("a failed save releases nothing")
	save(testShard, 2, 12, 12, nil)
	sent("held messages leave in order", 2, 4)

	send(replicate(7, testShard, 3, 12))
	sent("the term is not saved")
	save(testShard, 3, 12, 0, nil)
	send(replicate(8, testShard, 2, 12))
	sent("the saved term and older ones pass", 7, 8)

	save(other, 3, 5, 6, nil)
	send(replicate(9, other, 3, 7))
	sent("entries that were cut off do not count as saved")
	conn.Close()
	save(other, 3, 7, 7, nil)
	sent("a closed connection is not used")
}
