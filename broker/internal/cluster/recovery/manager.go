package recovery

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/trunkline/trunkline/broker/internal/cluster/controller"
	"github.com/trunkline/trunkline/broker/internal/cluster/datadir"
	"github.com/trunkline/trunkline/broker/internal/cluster/meta"
	"github.com/trunkline/trunkline/broker/internal/raft/raftnet"
	"github.com/trunkline/trunkline/broker/internal/raft/raftnode"
	"github.com/trunkline/trunkline/broker/internal/storage/storefs"
	"github.com/trunkline/trunkline/internal/archive"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// offlineAfter is how long a replica may fail to find a leader before it counts as offline. It is longer than an election takes.
const offlineAfter = 15 * time.Second

// Config describes a Manager.
type Config struct {
	Self    protocol.BrokerID
	DataDir string
	FS      storefs.FS // default: storefs.OS
	// Ask sends a request to Manager.Answer of another broker, and Peers returns all other brokers.
	Ask   controller.FetchFrom
	Peers func() []protocol.BrokerID
	Alive func(protocol.BrokerID) bool
	// Diverged reports whether the replicas of a partition are known to differ. No copy of it is replaced automatically.
	Diverged func(protocol.TopicPartition) bool
	// Inherits reports whether the broker has taken its replicas over from another data directory.
	Inherits func() bool
	// DiskShort reports whether the broker is short of disk space.
	DiskShort  func() bool
	Log        *slog.Logger
	Registerer prometheus.Registerer
}

// Parts are the parts of a broker that are made after the Manager.
type Parts struct {
	Node       *raftnode.Node
	Meta       Metadata
	Controller *controller.Controller
	// Replayed reports whether the local metadata has applied everything that was committed before this start.
	Replayed func() bool

	// Only RecoverMajority needs the following.
	Dir     *datadir.Dir
	Net     *raftnet.Network
	Now     func() time.Time // the cluster's time
	DeadFor func(protocol.BrokerID) time.Duration
	Restart func(cause error) // restarts the broker
	// Archived returns the archive's latest metadata, or nil unless that is ahead of a log that ends at a position.
	Archived func(context.Context, archive.Position) (*meta.Machine, error)
	// ArchivedState returns the latest state of Archive, or nil unless that holds this cluster's timeline.
	ArchivedState func(context.Context) (*archive.State, error)
	Archive       *archive.Archive
}

// Metadata is the part of meta.Service that a Manager uses.
type Metadata interface {
	controller.Meta
	Machine() *meta.Machine
	Recover(context.Context, meta.Recovery) error
}

// Manager recovers the replicas of one broker. Its methods may be called from any goroutine.
type Manager struct {
	cfg         Config
	parts       Parts
	fences      raftnode.Fences
	wake        chan struct{} // has a token when there is new work
	quarantined prometheus.Counter

	mu       sync.Mutex
	all      string              // why every replica is isolated until the others have listed them; "": none is; guarded by mu
	allSince time.Time           // guarded by mu
	replicas map[uint64]*replica // by shard; guarded by mu
	unsaved  bool                // a fence was lifted that the file still has; guarded by mu

	answered map[protocol.BrokerID]bool // the brokers that have answered a request since the start; guarded by mu

	coordinator  *coordinator      // runs, or has a result that has not been fetched; guarded by mu
	coordinators chan *coordinator // hands it to Run; capacity 1
	promoting    atomic.Bool       // a recovery has begun to publish a timeline
}

// replica is one replica that is stopped for a fault or fenced.
type replica struct {
	// work holds a token during one attempt, and during Keep. It is taken before Manager.mu. Both wait for other
	// brokers meanwhile, so a mutex would stop a simulated clock.
	work  chan struct{}
	terms map[protocol.BrokerID]uint64 // the term that each other replica must exceed as a leader; guarded by work
	moved time.Time                    // when its files last went into quarantine; guarded by work

	// Guarded by Manager.mu:
	fenceRecord
	fenced     bool          // the mark is in the file
	fault      error         // why the replica is stopped; nil: it is not
	expendable bool          // a majority of the other replicas has elected a leader, so the copy in quarantine is not needed
	stale      bool          // the replica has lost data since terms was filled
	problem    error         // why the last attempt could not reach step 4; nil: it did
	since      time.Time     // when the problem began
	due        time.Time     // of the next attempt
	pause      time.Duration // before it
}

// Open reads which replicas are fenced, and changes nothing.
func Open(cfg Config) (*Manager, error) {
	cfg.FS = cmp.Or(cfg.FS, storefs.OS)
	m := &Manager{cfg: cfg, wake: make(chan struct{}, 1), replicas: map[uint64]*replica{}, answered: map[protocol.BrokerID]bool{}}
	m.coordinators = make(chan *coordinator, 1)
	if err := m.load(); err != nil {
		return nil, err
	}
	m.quarantined = prometheus.NewCounter(prometheus.CounterOpts{
		Name: "trunkline_recovery_quarantined_total", Help: "Replicas and journals whose files were moved into quarantine.",
	})
	count := func(offline bool) func() float64 {
		return func() float64 {
			return float64(len(slices.DeleteFunc(m.Status(), func(s Status) bool { return s.Offline != offline })))
		}
	}
	cfg.Registerer.MustRegister(m.quarantined, prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "trunkline_recovery_rejoining_replicas", Help: "Damaged or outdated replicas that are being restored from the others.",
	}, count(false)), prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "trunkline_recovery_offline_replicas", Help: "Damaged or outdated replicas that cannot be restored without an operator.",
	}, count(true)))
	return m, nil
}

// Fences returns the fences for the node.
func (m *Manager) Fences() *raftnode.Fences { return &m.fences }

// Attach gives the manager the rest of the broker. It must be called before Run, Answer and Keep.
func (m *Manager) Attach(p Parts) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.parts = p
}

// Wake makes Run look for faults. It does not block.
func (m *Manager) Wake() { wait.Signal(m.wake) }

// Isolated reports whether every replica is isolated until other brokers have listed them.
func (m *Manager) Isolated() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.all != ""
}

// Outdated durably fences every replica, because the data directory lacks something that the broker had acknowledged.
func (m *Manager) Outdated(proof string) error {
	m.cfg.Log.Error("the data directory is outdated: its replicas stop voting until they have caught up", "proof", proof)
	return m.isolate("the data directory is outdated: " + proof)
}

// isolate durably isolates every replica.
func (m *Manager) isolate(reason string) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	defer m.Wake()
	m.isolateAll(reason)
	return m.save()
}

// isolateAll is called with mu held.
func (m *Manager) isolateAll(reason string) {
	m.all, m.allSince = reason, time.Now()
	m.fences.SetAll(true)
}

// Status is a replica of this broker that is not a full member of its shard.
type Status struct {
	TP protocol.TopicPartition // meta.Metadata for the metadata
	// Offline says that the replica cannot recover by itself: it is the only copy, or the others have no healthy majority.
	Offline bool
	Reason  string
}

// Status returns the replicas that are stopped for a fault or fenced, in the order of their shards.
func (m *Manager) Status() []Status {
	m.mu.Lock()
	defer m.mu.Unlock()
	byShard := map[uint64]Status{}
	if m.all != "" && m.parts.Meta != nil {
		s := Status{Offline: time.Since(m.allSince) > offlineAfter, Reason: m.all}
		byShard[raftnode.MetaShard] = s
		for _, p := range placedOn(m.parts.Meta.Image(), m.cfg.Self) {
			s.TP = p.TP
			byShard[p.Shard] = s
		}
	}
	for shard, r := range m.replicas {
		s := Status{TP: r.TP, Reason: r.Reason}
		if r.problem != nil && (errors.Is(r.problem, errOnlyCopy) || time.Since(r.since) > offlineAfter) {
			s.Offline, s.Reason = true, s.Reason+"; "+r.problem.Error()
		}
		byShard[shard] = s
	}
	var all []Status
	for _, shard := range slices.Sorted(maps.Keys(byShard)) {
		all = append(all, byShard[shard])
	}
	return all
}

// fence makes the fence of a replica durable, and isolates it.
func (m *Manager) fence(r *replica, change func(*fenceRecord)) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.fences.Set(r.Shard, raftnode.Fence{})
	before := r.fenceRecord
	if change(&r.fenceRecord); r.fenced && r.fenceRecord == before {
		return nil
	}
	r.fenced = true
	err := m.save()
	if err != nil {
		r.fenced = false // so that the next attempt saves again
	}
	return err
}

// forget lifts the fence of a replica. The file may keep it for a while: after a crash the replica would only rejoin once more.
func (m *Manager) forget(r *replica) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.all != "" || m.replicas[r.Shard] != r {
		return false
	}
	m.fences.Lift(r.Shard)
	delete(m.replicas, r.Shard)
	m.unsaved = m.unsaved || r.fenced
	return true
}

// replica returns the entry of a shard, which it makes if there is none. It is called with mu held.
func (m *Manager) replica(shard uint64, tp protocol.TopicPartition, reason string) *replica {
	r := m.replicas[shard]
	if r == nil {
		r = &replica{work: make(chan struct{}, 1), fenceRecord: fenceRecord{Shard: shard, TP: tp}}
		m.replicas[shard] = r
	}
	r.Reason = cmp.Or(reason, r.Reason)
	return r
}

// Keep resolves a partition, or the metadata, in favour of the copy on one broker. On that broker it lifts the fence and starts the
// replica if it is stopped. On any other it moves the local copy into quarantine and re-creates it from that one. For the metadata
// this happens at the next start, and restart is true.
func (m *Manager) Keep(ctx context.Context, tp protocol.TopicPartition, keep protocol.BrokerID) (restart bool, err error) {
	shard := raftnode.MetaShard
	if tp != meta.Metadata {
		p, ok := m.parts.Meta.Image().Partition(tp)
		if ok {
			_, _, ok = p.Placed(m.cfg.Self)
		}
		if !ok {
			return false, protocol.Errorf(protocol.CodeNotFound, "broker %d has no replica of partition %s", m.cfg.Self, tp)
		}
		shard = p.Shard
	}
	if err := m.checkKept(ctx, request{Shard: shard, TP: tp}, keep); err != nil {
		return false, err
	}
	if keep == m.cfg.Self {
		return false, m.exclusively(ctx, shard, tp, func(r *replica) error { return m.keepOwn(ctx, r) })
	}
	return shard == raftnode.MetaShard, m.exclusively(ctx, shard, tp, func(r *replica) error { return m.discard(ctx, r, keep) })
}

// exclusively calls do while nothing else works on a replica.
func (m *Manager) exclusively(ctx context.Context, shard uint64, tp protocol.TopicPartition, do func(*replica) error) error {
	defer m.Wake()
	current := func() *replica {
		m.mu.Lock()
		defer m.mu.Unlock()
		return m.replica(shard, tp, "")
	}
	for {
		r := current()
		select {
		case r.work <- struct{}{}:
		case <-ctx.Done():
			return ctx.Err()
		}
		if r == current() { // Otherwise an attempt has finished it meanwhile.
			defer func() { <-r.work }()
			return do(r)
		}
		<-r.work
	}
}

// checkKept refuses a copy from which the others could not be re-created.
func (m *Manager) checkKept(ctx context.Context, r request, keep protocol.BrokerID) error {
	if keep == m.cfg.Self && !m.parts.Node.Empty(r.Shard) { // it may be suspended
		return nil
	}
	s, err := answer{Running: true, Empty: true}, error(nil)
	if keep != m.cfg.Self {
		s, err = m.ask(ctx, keep, r)
	}
	switch {
	case err != nil || !s.Running:
		return protocol.Errorf(protocol.CodeUnavailable, "nothing was discarded, because the replica on broker %d does not run (%v)",
			keep, cmp.Or(err, errNotRunning))
	case s.Empty:
		return protocol.Errorf(protocol.CodeInvalidRequest, "nothing was discarded, because the replica on broker %d is empty", keep)
	case !s.Votes:
		return protocol.Errorf(protocol.CodeInvalidRequest, "nothing was discarded, because the replica on broker %d has no vote and "+
			"can never lead: export its side, and keep the copy of a voter", keep)
	}
	return nil
}

// keepOwn makes the local replica a full member as it is.
func (m *Manager) keepOwn(ctx context.Context, r *replica) error {
	m.mu.Lock()
	all, fault := m.all, r.fault
	m.mu.Unlock()
	if fault != nil && !errors.Is(fault, controller.ErrSuspended) {
		return protocol.Errorf(protocol.CodeInvalidRequest, "the copy on broker %d cannot run: %v. Put the file back and restart the broker, or "+
			"salvage the partition (docs/recovery.md)", m.cfg.Self, fault)
	}
	if all != "" && r.Shard == raftnode.MetaShard { // the local metadata is now the one that says what is placed here
		if err := m.fenceListed(placedOn(m.parts.Meta.Image(), m.cfg.Self), all, 0); err != nil {
			return err
		}
	}
	if !m.forget(r) {
		return protocol.Errorf(protocol.CodeUnavailable, "the data directory of broker %d is outdated, and the metadata has no leader: "+
			"first keep a copy of the metadata", m.cfg.Self)
	}
	if err := m.flush(); err != nil || r.Shard == raftnode.MetaShard {
		return err
	}
	return m.parts.Controller.Resume(ctx, r.Shard)
}

// discard replaces the local replica with the copy of another broker.
func (m *Manager) discard(ctx context.Context, r *replica, keep protocol.BrokerID) error {
	m.mu.Lock()
	r.due, r.problem = time.Time{}, nil
	m.mu.Unlock()
	r.terms = nil
	err := m.fence(r, func(k *fenceRecord) {
		k.Source, k.Reason = keep, wire.ReasonDiscarded
		k.Reset = r.Shard == raftnode.MetaShard
	})
	if err != nil || r.Shard == raftnode.MetaShard {
		return err
	}
	return m.recreate(ctx, r, true)
}
