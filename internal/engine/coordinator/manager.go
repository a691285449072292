package coordinator

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"

	"github.com/trunkline/trunkline/internal/budget"
	"github.com/trunkline/trunkline/internal/engine/keyindex"
	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
)

const (
	// retryPause is how long the manager waits before it replaces a failed instance.
	retryPause = 200 * time.Millisecond
	// maxBackoff bounds what is added to the pause while the state cannot be loaded. Each such attempt costs a commit.
	maxBackoff = 10 * time.Second
)

// Partition is a local replica of a coordinator's topic. Its methods are those of keyserver.Partition.
type Partition interface {
	Leading() (epoch protocol.Epoch, lost <-chan struct{}, ok bool)
	ReadIndex(context.Context) error
	ProposeIn(lost <-chan struct{}, o state.Op, patient bool, done func(state.Result, error))
	ViewKeys(f func(*keyindex.View) error) error
	OpenTransaction(protocol.ProducerID) (state.OpenTransaction, bool)
	// Generation grows whenever the partition may have lost changes that clients have seen.
	Generation() uint32
}

// State is a coordinator's memory of one partition. It belongs to one Instance.
type State interface {
	// Load reads the key index. It may queue writes, and start timers and goroutines.
	Load() error
	// Unload stops the timers and releases the memory. It is called once, after the instance has stopped and its
	// goroutines have returned, even if Load has failed or was never called. Calls may still be using the state.
	Unload()
}

// Config describes a coordinator. All fields but Writes are required.
type Config struct {
	Topic      string
	Contents   string // what the topic holds, in the plural, for the log
	Partitions int
	Producer   protocol.ProducerID // numbers the batches, so that a partition recognises one that is proposed twice
	// Partition returns the local replica of a partition of the topic, if there is one.
	Partition func(protocol.Partition) (Partition, bool)
	Now       func() time.Time // for the timestamps of records
	Log       *slog.Logger
	Writes    *budget.Pool // is charged for what [Writer.EnqueueFor] and [Writer.EnqueueOp] have queued
}

// Manager starts, replaces and stops the instances of one coordinator. It is safe for concurrent use.
type Manager[S State] struct {
	cfg      Config
	newState func(*Instance) S
	ctx      context.Context // ends with Close
	stop     context.CancelFunc
	wg       sync.WaitGroup

	mu     sync.Mutex // guards latest, and orders the start of an instance before Close
	latest []slot[S]  // by partition
}

type slot[S State] struct {
	instance *Instance // nil if this broker has never led the partition
	state    S
}

// NewManager returns a manager, which the caller must close. The function newState must not block.
func NewManager[S State](cfg Config, newState func(*Instance) S) *Manager[S] {
	m := &Manager[S]{cfg: cfg, newState: newState, latest: make([]slot[S], cfg.Partitions)}
	m.ctx, m.stop = context.WithCancel(context.Background())
	return m
}

// Close stops all instances, and waits until they have ended.
func (m *Manager[S]) Close() {
	m.mu.Lock()
	m.stop()
	m.mu.Unlock()
	m.wg.Wait()
}

// BecameLeader starts the instance of a partition, unless it is running. It does not block.
func (m *Manager[S]) BecameLeader(p protocol.Partition) {
	_, _ = m.start(p) // without the leadership there is nothing to take over
}

// Get returns the state of a partition that this broker leads, once it is loaded.
func (m *Manager[S]) Get(ctx context.Context, p protocol.Partition) (S, error) {
	s, err := m.start(p)
	if err == nil {
		err = s.instance.Await(ctx, s.instance.loaded)
	}
	return s.state, err
}

// Running returns the states of the instances that are loading or serving.
func (m *Manager[S]) Running() (states []S) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, s := range m.latest {
		if s.instance != nil && !s.instance.Stopped() {
			states = append(states, s.state)
		}
	}
	return states
}

// Every starts a goroutine that periodically visits the states of the partitions that this broker leads, one at a
// time. A change of leader does not restart the period. Every must be called before Close.
func (m *Manager[S]) Every(period time.Duration, visit func(S)) {
	m.wg.Go(func() {
		wait.Every(m.ctx, period, func() {
			for p := range protocol.Partition(m.cfg.Partitions) {
				if s, err := m.Get(m.ctx, p); err == nil {
					visit(s)
				}
			}
		})
	})
}

// Leading returns a partition that this broker leads, and the channel that is closed when that leadership ends.
func (m *Manager[S]) Leading(p protocol.Partition) (Partition, <-chan struct{}, error) {
	if p < protocol.Partition(m.cfg.Partitions) && m.ctx.Err() == nil {
		if part, ok := m.cfg.Partition(p); ok {
			if _, lost, ok := part.Leading(); ok {
				return part, lost, nil
			}
		}
	}
	return nil, nil, m.cfg.notLeader(p)
}

func (c *Config) notLeader(p protocol.Partition) error {
	return protocol.Errorf(protocol.CodeNotLeader, "this broker does not lead partition %d of %s", p, c.Topic)
}

// start returns the running instance of a partition's current leadership, and starts one if there is none.
func (m *Manager[S]) start(p protocol.Partition) (slot[S], error) {
	m.mu.Lock() // first, so that a stale leadership cannot replace the instance of a newer one
	defer m.mu.Unlock()
	part, lost, err := m.Leading(p)
	if err != nil {
		return slot[S]{}, err
	}
	if previous := m.latest[p].instance; previous == nil || previous.lost != lost || previous.Stopped() {
		in := newInstance(m.ctx, &m.cfg, p, part, lost)
		s := m.newState(in)
		m.latest[p] = slot[S]{in, s}
		m.wg.Go(func() {
			in.run(s, previous)
			m.retry(in)
		})
	}
	return m.latest[p], nil
}

// retry replaces an instance that has ended while this broker leads.
func (m *Manager[S]) retry(in *Instance) {
	// A proposal can fail just before the leadership ends, which deserves no warning.
	if !wait.For(m.ctx, retryPause) || wait.IsClosed(in.lost) {
		return
	}
	if err := context.Cause(in.ctx); !errors.Is(err, protocol.ErrNoQuorum) {
		m.cfg.Log.Warn("the "+m.cfg.Contents+" of a partition will be loaded again", "partition", in.Number, "err", err)
	}
	// Only the latest instance is replaced, or every failed call would begin its own series of retries.
	if m.isLatest(in) && wait.For(m.ctx, in.backoff) && m.isLatest(in) {
		m.BecameLeader(in.Number)
	}
}

func (m *Manager[S]) isLatest(in *Instance) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.latest[in.Number].instance == in
}
