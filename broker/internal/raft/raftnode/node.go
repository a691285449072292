package raftnode

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"path/filepath"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/lni/dragonboat/v4"
	"github.com/lni/dragonboat/v4/client"
	"github.com/lni/dragonboat/v4/config"
	pb "github.com/lni/dragonboat/v4/raftpb"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/trunkline/trunkline/broker/internal/raft/raftnet"
	"github.com/trunkline/trunkline/broker/internal/storage/storefs"
	"github.com/trunkline/trunkline/protocol"
)

// The shard IDs below FirstPartitionShard are the cluster's own.
const (
	MetaShard           uint64 = 1
	FirstPartitionShard uint64 = 16
)

// Worker counts of the NodeHost. A data directory keeps the execShards of its first start. Each step worker has its own
// write-ahead log, so a single one lets all partitions share each fsync, which is faster on one disk.
const (
	execShards  = 1
	closeShards = 4
	// Each processor gets an apply worker. A small machine has more, because they also wait for the disk.
	minApplyWorkers = 4
	// A snapshot worker opens a replica, saves a snapshot for Compact, or sends one to a lagging replica, which can
	// take minutes. These jobs share one queue, so there must be more workers than streams.
	snapshotShards = MaxStreams + 4
)

// MaxStreams is how many snapshots are sent at a time, including those of the metadata. At the bound, Dragonboat
// refuses the next one before it reads anything, and Raft asks again after ten ticks. Each stream holds a view of its
// log and a few chunks.
const MaxStreams = 4

// queueBytesMax bounds the bytes waiting in each of Dragonboat's send queues (one per peer) and receive queues (one
// per replica); at the bound messages are dropped and Raft sends them again.
const queueBytesMax = 64 << 20

// Errors of Propose and of calls on a shard. Each means that nothing was proposed.
var (
	ErrBusy     = errors.New("raft is busy")
	ErrNotReady = errors.New("raft shard is not ready")
	ErrStopped  = errors.New("raft shard is stopped")
	ErrUnknown  = errors.New("raft shard does not know this replica")
)

// Network is the part of raftnet.Network that a node uses.
type Network interface {
	Factory() config.TransportFactory
	Deliver(pb.MessageBatch)
}

// reachabilityNotifier is a Network that reports when a broker becomes reachable again.
type reachabilityNotifier interface {
	OnReached(func(protocol.BrokerID))
}

// Config says how a node runs. The zero value of an optional field is its default.
type Config struct {
	ClusterID uint64            // nodes of another cluster are ignored
	Self      protocol.BrokerID // this broker
	Dir       string            // everything the node stores is below
	FS        storefs.FS        // default: storefs.OS
	Net       Network

	// Tick is Raft's clock, at least a millisecond. An election times out after ElectionTicks to twice as many; a
	// leader sends heartbeats every HeartbeatTicks. Defaults: 500 ms, 5, 2. They are only the backstop of package
	// liveness.
	Tick           time.Duration
	ElectionTicks  int
	HeartbeatTicks int
	// Trusted returns a new map of the brokers, including this one, that are known to be healthy and connected to this
	// one, each with its latest [Node.Generation]. It is called at each tick and must not block. Without it no replica
	// quiesces.
	Trusted func() map[protocol.BrokerID]uint64
	// ProposalTimeout ends proposals as Unknown. At least two ticks. Default 5 s.
	ProposalTimeout time.Duration
	// CompactWorkers bounds concurrent Compact calls at work. Default 2.
	CompactWorkers int
	// Bulky selects the commands of partitions that the journal may keep in bulk files, if one save has BulkBytes of
	// them for a replica; see Locate. Optional.
	Bulky     func(cmd []byte) bool
	BulkBytes int64
	// Room returns an error if the disk cannot take this many bytes of a snapshot that is being received. Optional.
	Room func(bytes uint64) error
	// JournalFileBytes is journal.Options.FileBytes.
	JournalFileBytes int64
	// SlowDisk makes the node sync in the background, however fast the disk is.
	SlowDisk bool
	// EraseAfter is journal.Options.EraseAfter.
	EraseAfter time.Duration
	// Fits is journal.Options.Fits.
	Fits func(bytes uint64) bool
	// Archived gives the node a Ledger. It retains no entries while the optional DiskLow, which must not block, is
	// true.
	Archived bool
	DiskLow  func() bool
	// OnOutdated is called when a replica turns out to have lost what it acknowledged. All replicas are isolated by
	// then (Fences.SetAll). Optional.
	OnOutdated func(Outdated)
	// Guard learns of replicas whose committed logs differ, and decides about snapshots. Optional.
	Guard Guard
	// OnFailed is called after the node has stopped a replica whose log cannot be read or whose state machine is
	// damaged. Optional.
	OnFailed func(shard uint64, err error)
	// Fences restricts replicas that have lost data. Optional.
	Fences *Fences
	// Storage is the result of Load with this configuration. The node takes it over. Default: Open loads it.
	Storage *Storage
	// LogDB makes the Raft log storage. Default: the journal of Storage. It is frozen in Dir by the first start.
	LogDB config.LogDBFactory

	Log        *slog.Logger
	Registerer prometheus.Registerer // nil: no metrics
}

func (c Config) withDefaults() Config {
	c.FS = cmp.Or(c.FS, storefs.OS)
	c.Tick = cmp.Or(c.Tick, 500*time.Millisecond)
	c.ElectionTicks = cmp.Or(c.ElectionTicks, 5)
	c.HeartbeatTicks = cmp.Or(c.HeartbeatTicks, 2)
	c.ProposalTimeout = cmp.Or(c.ProposalTimeout, 5*time.Second)
	c.CompactWorkers = cmp.Or(c.CompactWorkers, 2)
	c.Log = cmp.Or(c.Log, slog.New(slog.DiscardHandler))
	c.Fences = cmp.Or(c.Fences, &Fences{})
	return c
}

func (c Config) validate() error {
	switch {
	case c.Self == 0:
		return errors.New("raftnode: config: broker ID is 0")
	case c.Dir == "":
		return errors.New("raftnode: config: no directory")
	case c.Net == nil:
		return errors.New("raftnode: config: no network")
	case c.Tick < time.Millisecond:
		return fmt.Errorf("raftnode: config: tick %v is shorter than a millisecond", c.Tick)
	case c.ElectionTicks <= 2*c.HeartbeatTicks || c.HeartbeatTicks < 1:
		return fmt.Errorf("raftnode: config: election ticks %d must be more than twice the heartbeat ticks %d",
			c.ElectionTicks, c.HeartbeatTicks)
	case c.ProposalTimeout < 2*c.Tick:
		return fmt.Errorf("raftnode: config: proposal timeout %v is shorter than two ticks of %v", c.ProposalTimeout, c.Tick)
	}
	return nil
}

// Node runs the shards of one broker. Its methods may be called from any goroutine. After Close they return ErrStopped.
// The package comment lists its invariants.
//
// Dragonboat is used unmodified, so the node changes its behaviour from outside, by wrapping the transport, the log
// storage, the file system and the state machines. The package comment lists these workarounds too.
type Node struct {
	cfg     Config
	nh      *dragonboat.NodeHost
	logs    *timedLogDB // of nh
	gate    closeGuard
	saves   *saveTimes
	syncer  backgroundSyncer
	files   *timedFS
	metrics *metrics

	inbox       *eventQueue
	ticker      *ticker
	campaigns   *campaigns
	tap         *tap
	voteTracker *voteTracker
	preVotes    *preVotes
	parts       *catchUp
	breakers    breakers

	readyToStep, readyToApply readySets
	steps                     atomic.Uint64 // rounds of the step worker
	applyWorkers              int

	compact chan struct{} // one token per running Compact

	successors chan successor // capacity 1; Raft repeats the messages of those that are dropped

	mu     sync.RWMutex
	shards map[uint64]*shard // guarded by mu

	learners atomic.Int64 // shards whose replica here is a learner
	muted    failedShards
	sleepers atomic.Pointer[Sleepers]

	stop    chan struct{}
	wg      sync.WaitGroup // the goroutines of the node
	closing sync.Once
}

// shard is what the node remembers of a replica that runs here.
type shard struct {
	id        uint64
	self      uint64 // own replica ID
	peers     *peers
	learner   atomic.Bool // the replica has no vote yet, as far as is known here
	session   *client.Session
	onLeader  func(Leadership)
	onRemoved func()

	onReleased func()

	log    atomic.Pointer[dragonboat.ReadonlyLogReader] // nil while the replica starts
	agreed matchPoint

	internals atomic.Pointer[replicaInternals] // nil while the replica starts
	ticks     uint64                           // belongs to the ticker
	activity  activity

	proposing sync.RWMutex // Propose holds it for reading
	paused    bool         // see withProposalsPaused; guarded by proposing

	barrier   commitBarrier
	offered   matchPoint // how far this replica has sent its log as the leader of a term
	committed committed

	learnerHeartbeat atomic.Pointer[time.Time] // when Node.heartbeatLearners last sent one

	removed    atomic.Bool               // it has applied its own removal
	firstAsked atomic.Pointer[time.Time] // when it was first asked for its vote after that

	failed  atomic.Bool   // its log cannot be read
	stopped chan struct{} // closed once Dragonboat has stopped it
}

// Open starts a node. No shard runs before StartPartition or StartMeta.
func Open(cfg Config) (*Node, error) {
	cfg = cfg.withDefaults()
	if err := cfg.validate(); err != nil {
		return nil, err
	}
	storage := cfg.Storage
	if storage == nil && cfg.LogDB == nil {
		var err error
		if storage, err = Load(cfg); err != nil {
			return nil, fmt.Errorf("raftnode: open %s: %w", cfg.Dir, err)
		}
	}
	n, err := openNode(cfg, storage)
	if err != nil {
		if storage != nil {
			_ = storage.Close() // the first error counts
		}
		return nil, fmt.Errorf("raftnode: open %s: %w", cfg.Dir, err)
	}
	return n, nil
}

// openNode starts a node on a loaded storage, or on cfg.LogDB if that is nil.
func openNode(cfg Config, storage *Storage) (*Node, error) {
	if err := removeDamagedFlagFiles(cfg.FS, cfg.Dir, cfg.Log); err != nil {
		return nil, err
	}
	files, err := pinHostname(cfg.FS, cfg.Dir)
	if err != nil {
		return nil, err
	}
	routeLogs(cfg.Log)
	n := &Node{
		cfg:   cfg,
		saves: newSaveTimes(execShards),

		applyWorkers: max(minApplyWorkers, runtime.GOMAXPROCS(0)),
		files:        &timedFS{FS: files},
		metrics:      newMetrics(),
		inbox:        newEventQueue(),
		ticker:       newTicker(),
		tap:          &tap{watches: map[watched]*watch{}},
		compact:      make(chan struct{}, cfg.CompactWorkers),
		shards:       map[uint64]*shard{},
		stop:         make(chan struct{}),
	}
	n.successors = make(chan successor, 1)
	n.campaigns = newCampaigns()
	n.voteTracker = newVoteTracker(n.refused)
	n.preVotes = newPreVotes()
	n.parts = newCatchUp()
	n.gate.init()
	if r, ok := cfg.Net.(reachabilityNotifier); ok {
		r.OnReached(n.onBrokerReachable)
	}
	logs := cfg.LogDB
	if storage != nil {
		storage.node.Store(n)
		logs = loadedFactory{storage.journal}
	}
	nh, err := openNodeHost(n.hostConfig(logs))
	if err != nil {
		return nil, err
	}
	if err := errors.Join(n.breakers.watch(nh), stopHostWorkers(nh), n.findWorkers(nh)); err != nil {
		nh.Close()
		return nil, err
	}
	n.nh = nh
	n.metrics.watch(n)
	n.wg.Add(3)
	go n.runTicker()
	go n.dispatch()
	go n.campaign()
	return n, nil
}

func (n *Node) hostConfig(logs config.LogDBFactory) config.NodeHostConfig {
	logdb := config.GetTinyMemLogDBConfig()
	return config.NodeHostConfig{
		DeploymentID:        n.cfg.ClusterID,
		NodeHostDir:         n.cfg.Dir,
		RTTMillisecond:      uint64(n.cfg.Tick.Milliseconds()),
		RaftAddress:         raftnet.Target(n.cfg.Self),
		RaftEventListener:   n.inbox,
		SystemEventListener: n.inbox,
		MaxSendQueueSize:    queueBytesMax,
		MaxReceiveQueueSize: queueBytesMax,
		Expert: config.ExpertConfig{
			LogDBFactory:     barrierFactory{timedFactory{logs, n}, n},
			TransportFactory: tapFactory{diskSpaceFactory{n.cfg.Net.Factory(), n.cfg.Room}, n},
			LogDB:            logdb,
			FS:               n.files,
			Engine: config.EngineConfig{
				ExecShards: execShards, CommitShards: 1, ApplyShards: uint64(n.applyWorkers),
				SnapshotShards: snapshotShards, CloseShards: closeShards,
			},
		},
	}
}

// refuseTan refuses, with advice, a directory whose Raft logs were written by tan, Dragonboat's own storage. Dragonboat
// would report only a mismatch of types.
func refuseTan(cfg Config) error {
	found := storefs.Glob(cfg.FS, filepath.Join(cfg.Dir, hostDir), "*/tandb")
	if len(found) == 0 {
		return nil
	}
	return fmt.Errorf("the Raft logs in %s were written by an older version (storage tan), and this version cannot read "+
		"them: go on with that version, or begin a new cluster with empty data directories and publish again what is to "+
		"be kept", found[0])
}

// openNodeHost turns every way in which NewNodeHost fails into an error: it returns one, panics with one, or, when
// Dragonboat panicked with a string, returns (nil, nil).
func openNodeHost(cfg config.NodeHostConfig) (nh *dragonboat.NodeHost, err error) {
	defer func() {
		if r := recover(); r != nil {
			nh, err = nil, fmt.Errorf("start raft: %v", r)
		}
	}()
	nh, err = dragonboat.NewNodeHost(cfg)
	if err == nil && nh == nil {
		err = errors.New("start raft: it panicked; see the log")
	}
	return nh, err
}

// Close stops all shards and waits for them. It is idempotent. Proposals still open end as Unknown.
func (n *Node) Close() error {
	n.closing.Do(func() {
		n.gate.close()
		close(n.stop)
		n.wg.Wait()
		n.nh.Close()
		n.metrics.Unregister()
	})
	return nil
}

func (n *Node) shard(id uint64) (*shard, bool) {
	n.mu.RLock()
	defer n.mu.RUnlock()
	s, ok := n.shards[id]
	return s, ok
}

func (n *Node) allShards() []*shard {
	n.mu.RLock()
	defer n.mu.RUnlock()
	return slices.Collect(maps.Values(n.shards))
}

// isLearner reports whether the replica of a shard here is a learner.
func (n *Node) isLearner(id uint64) bool {
	s, ok := n.shard(id)
	return ok && s.learner.Load()
}
