package raftnode

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/lni/dragonboat/v4"
	"github.com/lni/dragonboat/v4/config"
	"github.com/lni/dragonboat/v4/raftio"
	"github.com/lni/dragonboat/v4/statemachine"

	"github.com/trunkline/trunkline/broker/internal/raft/raftnet"
	"github.com/trunkline/trunkline/protocol"
)

// These constants say how many entries are kept behind a snapshot that Dragonboat takes by itself. For a partition that
// is only a received snapshot. The metadata shard takes one every metaSnapshotEntries. Its entries are small, so many
// are kept, and a returning broker need not wait for one of the MaxStreams.
const (
	partitionKeepEntries = 1000
	metaSnapshotEntries  = 1000
	metaKeepEntries      = 10_000
)

// removeTimeout bounds RemoveData when its context has no deadline: the state machine must be closed first.
const removeTimeout = 30 * time.Second

// Replica is one member of a shard: the broker it runs on and its ID in the shard.
type Replica struct {
	Broker    protocol.BrokerID
	ReplicaID uint64
}

// Start describes how the local replica of a shard is started. A replica ID is never reused within a shard.
type Start struct {
	Shard, Replica uint64 // StartMeta sets both
	// Replicas lists the members that the caller knows. All founders must list the same ones, including themselves,
	// because their first start creates the shard from this list. Otherwise the log determines the members, and the
	// list only locates replicas until their first message.
	Replicas []Replica
	// Join is set for a new replica of an existing shard. It begins with an empty log and waits until a leader adds it.
	// Only the first start uses the field; later ones consult the log storage.
	Join bool

	OnLeader func(Leadership) // see Leadership; optional
	// OnRemoved is called when this replica learns that Raft has removed it from its shard, and again after a restart.
	// It must not block. The replica is then inactive, but the caller must still call Stop and RemoveData. A replica
	// that was down or cut off may never learn of its removal. Optional.
	OnRemoved func()
	// OnReleased is called when the replica's leader has gone to sleep. It must neither block nor call the node. Optional.
	OnReleased func()
	// Damaged reports whether an error of a partition's state machine concerns only its own files. The replica then
	// fails alone (Config.OnFailed); any other error ends the process. Optional.
	Damaged func(error) bool
}

// StartPartition starts the local replica of a partition's shard. The state machine belongs to the shard until it is
// stopped. It fails with an *OtherReplicaError or ErrRemoved if the replica must not run here.
func (n *Node) StartPartition(r Start, sm statemachine.IOnDiskStateMachine) error {
	cfg := n.shardConfig(r)
	cfg.CompactionOverhead = partitionKeepEntries
	return n.start(cfg, r, func(s *shard, members map[uint64]string, join bool, cfg config.Config) error {
		return n.nh.StartOnDiskReplica(members, join, func(uint64, uint64) statemachine.IOnDiskStateMachine {
			return guardedPartition{sm, n, s, r.Damaged}
		}, cfg)
	})
}

func (n *Node) shardConfig(r Start) config.Config {
	return config.Config{
		ShardID:             r.Shard,
		ReplicaID:           r.Replica,
		CheckQuorum:         true,
		PreVote:             true,
		OrderedConfigChange: true,
		ElectionRTT:         uint64(n.cfg.ElectionTicks),
		HeartbeatRTT:        uint64(n.cfg.HeartbeatTicks),
	}
}

// runFunc has Dragonboat start a replica.
type runFunc func(s *shard, members map[uint64]string, join bool, cfg config.Config) error

// start launches a shard and looks for its leader.
func (n *Node) start(cfg config.Config, r Start, run runFunc) error {
	if err := n.launch(cfg, r, run); err != nil {
		return err
	}
	n.DiscoverLeader(r.Shard)
	return nil
}

// launch registers the shard before it runs, so that no event is missed.
func (n *Node) launch(cfg config.Config, r Start, run runFunc) (err error) {
	if !n.gate.enter() {
		return ErrStopped
	}
	defer n.gate.leave()
	if err := n.syncer.drain(); err != nil { // A replica takes the log that it finds for durable.
		return err
	}
	s := &shard{
		id: r.Shard, self: r.Replica, peers: newPeers(append(n.storedVoters(r), r.Replicas...)), session: n.nh.GetNoOPSession(r.Shard),
		onLeader: r.OnLeader, onRemoved: r.OnRemoved, onReleased: r.OnReleased, stopped: make(chan struct{}),
	}
	if on := s.peers.broker(s.self); on != 0 && on != n.cfg.Self {
		return fmt.Errorf("raftnode: start shard %d: replica %d is on broker %d: %w", s.id, s.self, on, ErrUnknown)
	}
	s.peers.of[s.self] = &peer{broker: n.cfg.Self}
	if !n.register(s) {
		return fmt.Errorf("raftnode: start shard %d: it runs already", s.id)
	}
	defer func() { // Dragonboat panics on a bad replica: here it is one shard's error
		if r := recover(); r != nil {
			err = fmt.Errorf("%v", r)
		}
		if err != nil {
			n.unregister(s.id)
			err = fmt.Errorf("raftnode: start shard %d replica %d: %w", s.id, s.self, err)
		}
	}()
	members, join, known, err := n.origin(r)
	if err != nil {
		return err
	}
	// A joined replica always starts as a learner. Its snapshot or its log then promotes it if it is a voter.
	cfg.IsNonVoting = join
	if join {
		s.learner.Store(true)
		n.learners.Add(1)
	}
	n.muted.shards.Delete(s.id)
	n.logs.ledger.load(s.id, s.self)
	if err = run(s, members, join, cfg); err == nil {
		n.noteLog(s)
		err = n.startTicking(s)
	}
	if errors.Is(err, dragonboat.ErrReplicaRemoved) {
		err = ErrRemoved
		if !known { // it was noted as started before it was refused
			err = errors.Join(err, n.logs.RemoveNodeData(s.id, s.self))
		}
	}
	return err
}

// startTicking lets the ticker reach a replica that Dragonboat has just started. It is called inside the gate.
func (n *Node) startTicking(s *shard) error {
	r, err := findReplica(n.nh, s.id)
	switch {
	case err == nil:
		s.internals.Store(r)
	case errors.Is(err, errInternals):
		return errors.Join(err, n.nh.StopShard(s.id))
	}
	return nil // after any other error, the replica has been removed already
}

// origin returns the initial members of the local replica, if any, whether it is a joining replica, and whether it has
// been started here before.
func (n *Node) origin(r Start) (members map[uint64]string, join, known bool, err error) {
	info, err := n.logs.GetBootstrapInfo(r.Shard, r.Replica)
	switch {
	case err == nil:
		return nil, info.Join, true, n.Log(r.Shard, r.Replica).Check()
	case !errors.Is(err, raftio.ErrNoBootstrapInfo):
		return nil, false, false, err
	}
	if other, ok := n.logs.stored.replica(r.Shard); ok {
		return nil, false, false, &OtherReplicaError{Shard: r.Shard, Wanted: r.Replica, Stored: other}
	}
	if n.Fenced(r.Shard) {
		// A fenced replica may start again under its ID, so the mark of RemoveData is deleted. It joins even if it was
		// a founder, because a sole founder would elect itself.
		return nil, true, false, n.cfg.FS.RemoveAll(snapshotDir(n.cfg.Dir, n.cfg.ClusterID, r.Shard, r.Replica))
	}
	if r.Join {
		return nil, true, false, nil
	}
	members = make(map[uint64]string, len(r.Replicas))
	for _, m := range r.Replicas {
		members[m.ReplicaID] = raftnet.Target(m.Broker)
	}
	if members[r.Replica] == "" {
		return nil, false, false, fmt.Errorf("it is not an initial member: %w", ErrUnknown)
	}
	return members, false, false, nil
}

func (n *Node) register(s *shard) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	if _, ok := n.shards[s.id]; ok {
		return false
	}
	n.shards[s.id] = s
	n.ticker.set(s, true)
	return true
}

// unregister forgets a shard and returns it, or nil if it was not registered.
func (n *Node) unregister(id uint64) *shard {
	n.mu.Lock()
	s := n.shards[id]
	delete(n.shards, id)
	n.mu.Unlock()
	if s != nil {
		n.noteStopped(s)
		if s.learner.CompareAndSwap(true, false) {
			n.learners.Add(-1)
		}
	}
	n.inbox.forget(id)
	n.campaigns.end(id)
	n.voteTracker.forget(id)
	n.preVotes.forget(id)
	return s
}

// Stop stops the local replica of a shard. Open proposals end as Unknown. The state machine is closed soon after, by
// Dragonboat.
func (n *Node) Stop(id uint64) error {
	if !n.gate.enter() {
		return ErrStopped
	}
	defer n.gate.leave()
	s := n.unregister(id)
	if s == nil {
		return fmt.Errorf("raftnode: stop shard %d: %w", id, ErrStopped)
	}
	defer close(s.stopped)
	if err := n.nh.StopShard(id); err != nil && !errors.Is(err, dragonboat.ErrShardNotFound) {
		return fmt.Errorf("raftnode: stop shard %d: %w", id, err)
	}
	return nil
}

// RemoveData deletes the Raft log and snapshots of a stopped replica, after its state machine was closed. That ID can
// then run here only behind a Fence, even if nothing was stored. The state machine's own files are not touched.
// RemoveData is idempotent, even across a crash.
func (n *Node) RemoveData(ctx context.Context, id, replica uint64) error {
	if !n.gate.enter() {
		return ErrStopped
	}
	defer n.gate.leave()
	if s, ok := n.shard(id); ok && s.self == replica {
		return fmt.Errorf("raftnode: remove shard %d replica %d: it is running", id, replica)
	}
	ctx, done := n.gate.bound(ctx)
	defer done()
	ctx, cancel := context.WithTimeout(ctx, removeTimeout) // SyncRemoveData insists on a deadline
	defer cancel()
	if err := makeSnapshotDir(n.cfg.FS, n.cfg.Dir, n.cfg.ClusterID, id, replica); err != nil {
		return fmt.Errorf("raftnode: remove shard %d replica %d: %w", id, replica, err)
	}
	if err := n.nh.SyncRemoveData(ctx, id, replica); err != nil {
		return fmt.Errorf("raftnode: remove shard %d replica %d: %w", id, replica, err)
	}
	return nil
}

// Stored is a replica that has a Raft log here, running or not.
type Stored struct{ Shard, Replica uint64 }

// Stored returns the replicas that have a Raft log here, in order of their shards: at most one of each.
func (n *Node) Stored() []Stored {
	if !n.gate.enter() {
		return nil
	}
	defer n.gate.leave()
	out := n.logs.stored.all()
	slices.SortFunc(out, func(a, b Stored) int { return cmp.Compare(a.Shard, b.Shard) })
	return out
}

// ErrRemoved says that a replica was removed here: its ID can never run on this broker again, because it has forgotten
// its vote and what it acknowledged.
var ErrRemoved = errors.New("the replica was removed here and never runs again; a new one needs a new replica ID")

// OtherReplicaError says that another replica of the shard is stored on this broker.
type OtherReplicaError struct{ Shard, Wanted, Stored uint64 }

// Error implements error.
func (e *OtherReplicaError) Error() string {
	return fmt.Sprintf("the log of replica %d of shard %d is stored here: remove it before replica %d is started",
		e.Stored, e.Shard, e.Wanted)
}
