package raftnode

import (
	"context"
	"io"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/lni/dragonboat/v4"
	sm "github.com/lni/dragonboat/v4/statemachine"
	dto "github.com/prometheus/client_model/go"
	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/replica/fsm"
	"github.com/trunkline/trunkline/broker/internal/storage/storefs"
	"github.com/trunkline/trunkline/internal/engine/state"
)

// slow is a machine whose snapshots wait, and its syncs while held.
type slow struct {
	*fsm.Machine
	sending chan uint64 // gets the shard of each snapshot that is sent
	send    chan struct{}
	held    atomic.Bool
	sync    chan struct{} // ends the waits of syncs
	onHeld  func()        // if it is set, each sync that has to wait calls it
	shard   uint64
}

func (s *slow) SaveSnapshot(frozen any, w io.Writer, stopc <-chan struct{}) error {
	s.sending <- s.shard
	select {
	case <-s.send:
	case <-stopc:
	}
	return s.Machine.SaveSnapshot(frozen, w, stopc)
}

func (s *slow) Sync() error {
	if s.held.Load() {
		if s.onHeld != nil {
			s.onHeld()
		}
		<-s.sync
	}
	return s.Machine.Sync()
}

// host starts a replica of a shard that broker 1 founds alone.
func (c *cluster) host(b *testBroker, s *slow, replica uint64) {
	c.t.Helper()
	s.Machine = fsm.New(fsm.Config{
		FS: storefs.OS, Dir: c.data(b.id, s.shard), Partition: testTP, SnapshotBytesPerSecond: -1,
	})
	r := Start{Shard: s.shard, Replica: replica, Join: true}
	if b.id == 1 {
		r.Join, r.Replicas = false, c.replicas
	}
	require.NoError(c.t, b.node.StartPartition(r, s))
}

// touch makes a broker lead a shard and apply one more command.
func (c *cluster) touch(b *testBroker, shard uint64) {
	c.t.Helper()
	var e elections
	require.Eventually(c.t, func() bool {
		l, _ := b.node.Leader(shard)
		if !l.Self {
			e.stand(b, shard)
		}
		return l.Self && b.node.campaigns.empty() // or the next term may begin, and lose the command
	}, soon, 5*time.Millisecond)
	l, _ := b.node.Leader(shard)
	r, err := b.node.ProposeWait(c.context(), shard, state.EpochBegin(l.Term, b.id, 1, 0))
	require.NoError(c.t, err)
	require.Equal(c.t, Committed, r.Outcome)
}

// TestStreamsLeaveWorkers: while all snapshots that may be sent at a time take long, other partitions that need one wait, and
// compaction and opening do not.
func TestStreamsLeaveWorkers(t *testing.T) {
	if testing.Short() {
		t.Skip("long test")
	}
	const shards = MaxStreams + 2
	c := newClusterOf(t, t.TempDir(), 2, 1)
	one, two := c.open(1), c.open(2)
	sending, send := make(chan uint64, 100), make(chan struct{})
	release := sync.OnceFunc(func() { close(send) })
	t.Cleanup(release)
	ids := func(yield func(uint64) bool) {
		for i := range uint64(shards) {
			if !yield(testShard + i) {
				return
			}
		}
	}
	var machines []*slow
	for shard := range ids {
		s := &slow{shard: shard, sending: sending, send: send}
		machines = append(machines, s)
		c.host(one, s, 1)
	}
	for shard := range ids {
		c.touch(one, shard)
		require.NoError(t, one.node.ForgetBeginning(c.context(), shard))
		m, err := one.node.Membership(c.context(), shard)
		require.NoError(t, err)
		r := Replica{Broker: 2, ReplicaID: joined(2, 1)}
		require.NoError(t, one.node.AddLearner(c.context(), shard, r, m.ConfigChangeID))
		c.host(two, &slow{shard: shard}, r.ReplicaID)
	}
	busy := map[uint64]bool{}
	for range MaxStreams {
		select {
		case shard := <-sending:
			busy[shard] = true
		case <-time.After(soon):
			require.Fail(t, "no snapshot is sent")
		}
	}
	require.Len(t, busy, MaxStreams)
	for shard := range ids {
		if !busy[shard] {
			c.touch(one, shard)
			require.NoError(t, one.node.Compact(c.context(), shard, 2), "with a worker that sends nothing")
		}
	}
	c.host(one, &slow{shard: testShard + shards}, 1)
	c.touch(one, testShard+shards)
	require.Empty(t, sending, "no more than MaxStreams at a time")
	release()
	for _, s := range machines {
		require.Eventually(t, func() bool {
			match, _, ok := one.node.Progress(s.shard, joined(2, 1))
			return ok && match >= s.Applied()
		}, 2*soon, 5*time.Millisecond)
	}
}

// TestIgnoredCompactions: a request that Dragonboat ignores because an earlier one is not done has compacted nothing.
func TestIgnoredCompactions(t *testing.T) {
	c := newClusterOf(t, t.TempDir(), 1, 1)
	b := c.open(1)
	s := &slow{shard: testShard, sync: make(chan struct{})}
	release := sync.OnceFunc(func() { close(s.sync) })
	t.Cleanup(release)
	c.host(b, s, 1)
	c.touch(b, testShard)
	s.held.Store(true)
	rs, err := b.node.nh.RequestSnapshot(testShard, dragonboat.DefaultSnapshotOption, 2*b.node.cfg.Tick)
	require.NoError(t, err)
	select {
	case r := <-rs.AppliedC():
		require.True(t, r.Timeout(), "the sync waits")
	case <-time.After(soon):
		require.Fail(t, "the request does not end")
	}
	for range 2 {
		require.ErrorIs(t, b.node.Compact(c.context(), testShard, 2), ErrBusy)
		require.ErrorIs(t, b.node.ForgetBeginning(c.context(), testShard), ErrBusy)
	}
	release()
	require.Eventually(t, func() bool { return b.node.ForgetBeginning(c.context(), testShard) == nil }, soon, 5*time.Millisecond)
	require.ErrorIs(t, b.node.Compact(c.context(), testShard, 2), ErrNothingToCompact)
}

func TestACompactionIsMeasuredAfterItsCallerHasLeft(t *testing.T) {
	c := newClusterOf(t, t.TempDir(), 1, 1)
	b := c.open(1)
	ctx, leave := context.WithCancel(c.context())
	defer leave()
	s := &slow{shard: testShard, sync: make(chan struct{}), onHeld: leave}
	release := sync.OnceFunc(func() { close(s.sync) })
	t.Cleanup(release)
	c.host(b, s, 1)
	c.touch(b, testShard)
	s.held.Store(true)
	require.ErrorIs(t, b.node.Compact(ctx, testShard, 2), context.Canceled)
	release()
	require.Eventually(t, func() bool {
		var m dto.Metric
		return b.node.metrics.snapshots.Write(&m) == nil && m.GetHistogram().GetSampleCount() == 1
	}, soon, 5*time.Millisecond)
}

var _ sm.IOnDiskStateMachine = (*slow)(nil)

// firstLook calls look when it is asked for its end for the first time.
type firstLook struct {
	context.Context
	look func()
}

func (f firstLook) Done() <-chan struct{} {
	f.look()
	return f.Context.Done()
}

// TestCompactionIsAwaitedOutsideTheGate: a call that enters the gate twice waits for a Close that waits for it.
func TestCompactionIsAwaitedOutsideTheGate(t *testing.T) {
	c := newClusterOf(t, t.TempDir(), 1, 1)
	b := c.open(1)
	s := &slow{shard: testShard}
	c.host(b, s, 1)
	c.touch(b, testShard)
	free := false
	require.NoError(t, b.node.ForgetBeginning(firstLook{c.context(), sync.OnceFunc(func() {
		for range 1000 { // others pass through it
			if free = b.node.gate.mu.TryLock(); free {
				b.node.gate.mu.Unlock()
				return
			}
			time.Sleep(time.Millisecond)
		}
	})}, testShard))
	require.True(t, free)
}
