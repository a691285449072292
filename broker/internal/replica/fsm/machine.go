package fsm

import (
	"cmp"

	"crypto/sha256"
	"errors"
	"fmt"
	"hash"
	"io"
	"log/slog"
	"sync"
	"sync/atomic"

	sm "github.com/lni/dragonboat/v4/statemachine"
	"golang.org/x/time/rate"

	"github.com/trunkline/trunkline/broker/internal/replica/consistency"
	"github.com/trunkline/trunkline/broker/internal/storage/keystore"
	"github.com/trunkline/trunkline/broker/internal/storage/seglog"
	"github.com/trunkline/trunkline/broker/internal/storage/storefs"
	"github.com/trunkline/trunkline/internal/engine/keyindex"
	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/internal/failpoint"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
)

// Defaults of Config.
const (
	DefaultMaxProducers           = 10_000
	DefaultMaxSubscriptions       = 1000
	DefaultSnapshotBytesPerSecond = 32 << 20
)

// Errors of reads, before Open and after Close, and of Ready. They cross the wire as "unavailable".
var (
	errUnreadable = protocol.Errorf(protocol.CodeUnavailable, "the log cannot be read")
	ErrClosed     = protocol.Errorf(protocol.CodeUnavailable, "the partition's replica is not open here")
	ErrReplaying  = protocol.Errorf(protocol.CodeUnavailable,
		"the partition's replica has just started and has not replayed its committed entries yet")
)

// Config describes the replica that a Machine serves.
type Config struct {
	FS        storefs.FS
	Dir       string // of this partition alone; created by Open
	Partition protocol.TopicPartition
	Seglog    seglog.Options
	// Keys holds the resources that the key indexes of all machines share; nil: an index has its own.
	Keys *keystore.Shared
	// Disk says when the filter index must give up its space. Optional.
	Disk keystore.Disk
	// SnapshotBytesPerSecond throttles each snapshot stream; 0 means the default, negative no limit.
	SnapshotBytesPerSecond int
	// MoveLimiter returns an additional rate limiter for snapshot streams, with one token per byte, or nil. A stream
	// calls it before each piece of at most ThrottlePiece bytes, unless the stream has sent less than twice what was
	// applied meanwhile (throttle). Optional.
	MoveLimiter func() *rate.Limiter
	// Sending counts the streams that are being sent. Machines may share it. Optional.
	Sending *atomic.Int32
	// Room is called before this many more bytes of a received snapshot are written. If it returns an error, it must
	// also make the machine stop, because RecoverFromSnapshot waits for that. Optional.
	Room func(bytes uint64) error
	// MaxProducers and MaxSubscriptions bound the tables; 0 means the default. All replicas of a partition must have
	// the same values: at the bound they decide what is forgotten or refused.
	MaxProducers, MaxSubscriptions int
	// Locate returns where the command of an entry is durably stored, if the log may link it; see Bulky. Optional.
	Locate func(index uint64) (storefs.Extent, bool)
	// RaftLog is what Open validates the directory against. nil: Raft has every entry.
	RaftLog RaftLog
	// OnlyCopy says that no other replica has the records, so Open must not cut off any that Raft cannot replay.
	OnlyCopy bool
	// OnUnopened receives the error of Open, and must make the machine stop, because Open waits for that. If it is nil,
	// Open returns the error, and Dragonboat panics.
	OnUnopened func(error)
	// OnIndexFailed receives the error that is final for the key index, and must have the machine stopped. Reads and
	// background work find such errors too. Damage is a *seglog.CorruptionError. Optional.
	OnIndexFailed func(error)
	// Fetch repairs damaged segments; nil: there is no other replica.
	Fetch   Fetch
	Metrics *Metrics     // nil: none
	Log     *slog.Logger // nil: none
}

func (c Config) withDefaults() Config {
	c.FS = cmp.Or(c.FS, storefs.OS)
	c.SnapshotBytesPerSecond = cmp.Or(c.SnapshotBytesPerSecond, DefaultSnapshotBytesPerSecond)
	if c.MaxProducers <= 0 {
		c.MaxProducers = DefaultMaxProducers
	}
	if c.MaxSubscriptions <= 0 {
		c.MaxSubscriptions = DefaultMaxSubscriptions
	}
	if c.MoveLimiter == nil {
		c.MoveLimiter = func() *rate.Limiter { return nil }
	}
	if c.Locate == nil {
		c.Locate = func(uint64) (storefs.Extent, bool) { return storefs.Extent{}, false }
	}
	if c.Room == nil {
		c.Room = func(uint64) error { return nil }
	}
	if c.Sending == nil {
		c.Sending = new(atomic.Int32)
	}
	if c.Metrics == nil {
		c.Metrics = NewMetrics(nil)
	}
	c.Log = cmp.Or(c.Log, slog.New(slog.DiscardHandler))
	c.Log = c.Log.With("partition", c.Partition.String())
	return c
}

var _ sm.IOnDiskStateMachine = (*Machine)(nil)

// Machine is the state machine of one replica of one partition. The package comment lists its invariants.
//
// The Raft log already makes every entry durable, so Update syncs only to begin a segment or a key index. Sync writes a
// checkpoint from time to time, and after a crash Raft replays the entries above it. Update holds mu for a whole slice
// of entries, so the values that every reader needs are also published in atomic fields.
type Machine struct {
	cfg Config

	// mu guards st. Update holds it for one slice of entries; everybody else only reads.
	mu sync.RWMutex
	st state.State
	// history holds earlier chain hashes for comparison with other replicas; guarded by mu.
	history consistency.History
	digests digests

	// log is nil before Open and after Close, and changes when a snapshot is received. A reader that finds it closed
	// loads it again (withLog).
	log atomic.Pointer[seglog.Log]
	// keys is nil unless state.State.HasStore, and changes with log. After Close it is a closed store.
	keys atomic.Pointer[keyStore]
	// queueFiles changes with log too. It is closed before Open and after Close.
	queueFiles  atomic.Pointer[queueFiles]
	filterFiles atomic.Pointer[filterFiles] // likewise

	// serial serialises Open, Update, Sync, PrepareSnapshot, RecoverFromSnapshot and Close. Dragonboat does that too;
	// this also lets a broker that drains call Sync. It guards the following, and is taken before mu.
	serial     sync.Mutex
	generation uint64
	synced     uint64 // applied index of the durable checkpoint
	failed     error  // the first failure to write; final, because state and disk may differ from then on
	closed     bool
	chain      hash.Hash  // scratch of apply
	batch      storeBatch // of the running Update

	// Copies of st for readers that must not wait for Update; published at its end.
	applied, appliedBytes atomic.Uint64
	leader                atomic.Pointer[leadership]
	keySummary            atomic.Pointer[keyindex.Summary] // nil unless the partition is compacted
	stable                atomic.Uint64                    // the last stable offset; valid once transactional is set
	transactional         atomic.Bool                      // set before a transaction's first record; never cleared
	appended              broadcast

	appendedRecords, appendedBytes atomic.Uint64 // see AppendedTotals

	first  atomic.Uint64 // state.State.First
	sealed atomic.Bool
	gaps   atomic.Pointer[protocol.Gaps]

	importPhase atomic.Uint32

	replaysTo atomic.Uint64          // see ReplaysTo
	last      atomic.Pointer[extent] // of the log that Close closed

	done chan struct{} // see Closed

	damages  atomic.Uint64              // see Damages
	measured atomic.Pointer[seglog.Log] // by MeasureRemoved

	growth atomic.Pointer[growthWatch] // see NotifyGrowth

	streams streams
	repair  repairer
}

type leadership struct {
	epoch  protocol.Epoch
	broker protocol.BrokerID
}

type extent struct{ start, next protocol.Offset }

// New returns a machine that has not touched the disk yet.
func New(cfg Config) *Machine {
	m := &Machine{cfg: cfg.withDefaults(), chain: sha256.New(), done: make(chan struct{})}
	m.st = m.newState()
	m.repair.init(m)
	m.leader.Store(&leadership{})
	m.queueFiles.Store(&queueFiles{closed: true})
	m.filterFiles.Store(&filterFiles{})
	return m
}

func (m *Machine) newState() state.State {
	return state.New(m.cfg.MaxProducers, m.cfg.MaxSubscriptions)
}

// Open loads the checkpoint and the part of the log that it covers, and returns the Raft index from which Raft must
// replay.
func (m *Machine) Open(stopc <-chan struct{}) (uint64, error) {
	if wait.IsClosed(stopc) {
		return 0, sm.ErrOpenStopped
	}
	applied, err := m.open()
	if err != nil && m.cfg.OnUnopened != nil {
		m.cfg.OnUnopened(err)
		<-stopc
		return 0, sm.ErrOpenStopped
	}
	return applied, err
}

func (m *Machine) open() (uint64, error) {
	m.serial.Lock()
	defer m.serial.Unlock()
	if m.closed || m.log.Load() != nil {
		return 0, errors.New("fsm: a machine is opened once")
	}
	st, generation, log, keys, err := m.load()
	if err != nil {
		return 0, fmt.Errorf("fsm: opening partition %s: %w", m.cfg.Partition, err)
	}
	if st.Next > 0 {
		failpoint.Hit("checkpointLoaded")
	}
	m.install(st, generation, log, keys)
	m.cfg.Log.Info("partition opened", "applied", st.Applied, "start", st.Start, "next", st.Next,
		"epoch", st.Epoch, "generation", generation)
	for _, found := range log.Damage() {
		m.repair.report(log, found)
	}
	return st.Applied, nil
}

// install makes st, log and keys the current ones. The caller closes those that they replace.
func (m *Machine) install(st state.State, generation uint64, log *seglog.Log, keys *keyStore) {
	m.mu.Lock()
	if st.UsesTransactions() {
		m.beginTransactions()
	}
	m.st = st
	m.mu.Unlock()
	m.generation, m.synced = generation, st.Applied
	// Readers must know that the partition is compacted before they see the log's start, and a view must never be ahead
	// of the log.
	m.first.Store(uint64(st.First()))
	m.gaps.Store(new(st.Gaps()))
	m.importPhase.Store(uint32(st.ImportPhase()))
	if st.Keys.Compacted {
		m.keySummary.Store(&keyindex.Summary{Compacted: true, Config: st.Keys.Config})
	}
	m.queueFiles.Swap(&queueFiles{fs: m.cfg.FS, dir: m.queuesDir(generation)}).close()
	log.SetRemoved(st.Removed())
	m.log.Store(log)
	m.keys.Store(keys)
	m.filterFiles.Swap(m.newFilterFiles(generation)).close()
	m.publish()
	m.appended.notify()
}

// publish copies what changes with every Update to where readers find it without a lock.
func (m *Machine) publish() {
	if m.st.Keys.Compacted {
		m.keySummary.Store(new(m.st.Keys))
	}
	if m.st.RemovesRecords() {
		m.log.Load().EnableFiltering()
	}
	m.stable.Store(uint64(m.st.Stable()))
	m.applied.Store(m.st.Applied)
	m.sealed.Store(m.st.Sealed())
	if l := m.leader.Load(); l.epoch != m.st.Epoch || l.broker != m.st.Leader {
		m.leader.Store(&leadership{epoch: m.st.Epoch, broker: m.st.Leader})
	}
}

// usable returns why the machine cannot continue, or nil.
func (m *Machine) usable() error {
	if m.failed != nil {
		return fmt.Errorf("fsm: partition %s failed before: %w", m.cfg.Partition, m.failed)
	}
	if m.closed || m.log.Load() == nil {
		return ErrClosed
	}
	return nil
}

// fail makes err final.
func (m *Machine) fail(operation string, err error) error {
	m.failed = fmt.Errorf("fsm: %s partition %s: %w", operation, m.cfg.Partition, err)
	m.cfg.Log.Error("partition failed", "operation", operation, "error", err)
	return m.failed
}

// Sync makes everything applied so far durable. It syncs the key index and the log, then writes the checkpoint that
// covers them, and only then deletes the segments below the start (Inv4, Inv5).
func (m *Machine) Sync() error {
	m.serial.Lock()
	defer m.serial.Unlock()
	return m.sync()
}

func (m *Machine) sync() error {
	if err := m.usable(); err != nil {
		return err
	}
	log := m.log.Load()
	keys := m.keys.Load()
	if keys != nil && (m.st.Applied != m.synced || keys.HasObsoleteFiles()) {
		if err := keys.Checkpoint(m.st.Applied); err != nil {
			return m.fail("syncing the key index of", keys.describe(err))
		}
	}
	if m.st.Applied != m.synced {
		if err := log.Sync(); err != nil {
			return m.fail("syncing", err)
		}
		if err := m.writeCheckpoint(m.generation, &m.st); err != nil {
			return m.fail("writing the checkpoint of", err)
		}
		m.synced = m.st.Applied
		log.SetRemoved(m.st.Removed())
	}
	m.trimFilterIndex()
	if err := dropSegments(log, &m.st); err != nil {
		return m.fail("deleting old segments of", err)
	}
	if keys != nil {
		if err := errors.Join(keys.Prune(), keys.CloseIfIdle()); err != nil {
			return m.fail("deleting old files of the key index of", keys.describe(err))
		}
	}
	return nil
}

// Close makes the state durable if it can, so that the next Open has little to replay, and closes the log. It waits for
// running reads, and wakes the waiters of Appended.
func (m *Machine) Close() error {
	m.serial.Lock()
	defer m.serial.Unlock()
	if m.closed {
		return nil
	}
	var err error
	if m.usable() == nil {
		if serr := m.sync(); serr != nil {
			m.cfg.Log.Warn("partition closed without its last state, Raft will replay it", "error", serr)
		}
	}
	m.closed = true
	m.repair.close()
	m.queueFiles.Load().close()
	m.filterFiles.Load().close()
	if log := m.log.Load(); log != nil {
		m.last.Store(&extent{log.Start(), log.Next()})
		m.log.Store(nil)
		err = errors.Join(log.Close(), m.keys.Load().close())
	}
	m.appended.close()
	close(m.done)
	return err
}

// Closed returns a channel that is closed once Close has ended: the machine no longer writes to its directory.
func (m *Machine) Closed() <-chan struct{} { return m.done }

// Update applies committed entries in order and sets their results. It keeps no byte of them. Its error is final:
// Dragonboat stops the process.
func (m *Machine) Update(entries []sm.Entry) ([]sm.Entry, error) {
	m.serial.Lock()
	defer m.serial.Unlock()
	if err := m.usable(); err != nil {
		return nil, err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.batch = storeBatch{m: m}
	a := applier{storeBatch: &m.batch, st: &m.st, log: m.log.Load(), scratch: scratches.Get().(*scratch)}
	defer func() { // with one more defer statement, the compiler would no longer inline those of this function
		a.discardKeys()
		scratches.Put(a.scratch)
	}()
	failpoint.Hit("beforeApply")
	keys, stable := m.st.Keys, m.st.Stable()
	start, before, queues, bytes := m.st.Start, m.st.Next, m.st.SharedSubscriptions(), uint64(0)
	for i := range entries {
		if err := a.apply(&entries[i]); err != nil {
			return nil, m.fail("applying an entry to", fmt.Errorf("index %d: %w", entries[i].Index, err))
		}
		bytes += uint64(len(entries[i].Cmd))
	}
	if err := a.commitKeys(); err != nil {
		return nil, m.fail("applying entries to", err)
	}
	m.appliedBytes.Add(bytes)
	m.publish()
	endMoved := m.st.Next != before || m.st.Stable() != stable
	if endMoved || a.transacted || m.st.Keys != keys {
		m.appended.notify()
	}
	m.checkGrowth(m.st.Start != start || m.st.SharedSubscriptions() > queues)
	failpoint.Hit("afterApplyBeforeAck")
	return entries, nil
}

// PrepareSnapshot freezes the current state and records for SaveSnapshot. It never returns an error, because Dragonboat
// would then never end the stream, and the receiver would wait for ever. It passes any error on to SaveSnapshot
// instead.
func (m *Machine) PrepareSnapshot() (any, error) {
	m.serial.Lock()
	defer m.serial.Unlock()
	err := m.usable()
	if err == nil {
		var f *snapshotState
		if f, err = m.freeze(); err == nil {
			m.streams.begin(f)
			return f, nil
		}
	}
	return err, nil
}

// SaveSnapshot writes what PrepareSnapshot froze, at a limited rate. It ends early if stopc closes or the log cannot be
// read, and the receiver then asks for another snapshot.
func (m *Machine) SaveSnapshot(frozen any, w io.Writer, stopc <-chan struct{}) error {
	if err, failed := frozen.(error); failed {
		m.cfg.Log.Warn("no snapshot", "error", err)
		return sm.ErrSnapshotStopped // as it is: see snapshotState.save
	}
	f, ok := frozen.(*snapshotState)
	if !ok {
		return fmt.Errorf("fsm: SaveSnapshot was given a %T", frozen)
	}
	defer m.streams.end(f)
	defer f.release()
	m.cfg.Sending.Add(1)
	defer m.cfg.Sending.Add(-1)
	if err := f.save(m, m.throttled(f, w, stopc)); err != nil {
		return err
	}
	m.cfg.Metrics.sent.Inc()
	return nil
}
