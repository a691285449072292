package keyserver

import (
	"cmp"
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/trunkline/trunkline/internal/engine/keyindex"
	"github.com/trunkline/trunkline/internal/engine/keyqueue"
	"github.com/trunkline/trunkline/internal/engine/keyscope"
	"github.com/trunkline/trunkline/internal/engine/keysnapshot"
	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// Partition is what the package needs of the local replica of a partition.
type Partition interface {
	keyqueue.Partition

	// Leading returns the epoch in which this broker leads, and a channel that is closed when that leadership ends. If ok
	// is true, the replica has applied everything that earlier leaders committed.
	Leading() (epoch protocol.Epoch, lost <-chan struct{}, ok bool)
	// ReadIndex returns once the replica has applied everything that was committed before the call. It fails if another
	// broker began an epoch before the call.
	ReadIndex(context.Context) error
	// ProposeIn proposes an operation under the leadership that lost ends. It calls done exactly once, perhaps before it
	// returns. Operations take effect in the order of the calls.
	ProposeIn(lost <-chan struct{}, o state.Op, patient bool, done func(state.Result, error))
	// Ready returns why the replica cannot be read yet, or nil.
	Ready() error
	// Current reports whether the replica keeps up with a leader. If so, the channel is closed when that ends.
	Current() (stale <-chan struct{}, ok bool)
	// KeyQueue returns the queue in which the writers of contended keys wait.
	KeyQueue() *keyqueue.Queue
	// AgreedTime returns the time in Unix milliseconds, or 0 while the brokers do not agree on it.
	AgreedTime() int64
	// Held is state.State.Held.
	Held() bool
	// Compacted reports whether the partition has a key index.
	Compacted() bool
	// ViewKeys calls f with a consistent view of the key index.
	ViewKeys(f func(*keyindex.View) error) error
}

// Config tunes a Manager. Zero fields take the default.
type Config struct {
	ChunkBytes int                   // of responses in one Fill; default 128 KiB
	Log        *slog.Logger          // default none
	Registerer prometheus.Registerer // default none
	// CheckTransaction asks the coordinator of a transaction. Without it, a read waits for the end of the transaction.
	CheckTransaction func(context.Context, state.Transaction) (*wire.CheckTransactionOK, error)
}

// Manager holds the lease tables of the partitions that this broker leads.
type Manager struct {
	cfg     Config
	metrics *metrics
	ctx     context.Context // ends with Close
	cancel  context.CancelFunc
	wg      sync.WaitGroup

	snapshots keysnapshot.Pool

	mu      sync.Mutex
	leaders map[protocol.TopicPartition]*leader // guarded by mu
}

// New returns a Manager, which the caller must close.
func New(cfg Config) *Manager {
	cfg.ChunkBytes = cmp.Or(cfg.ChunkBytes, 128<<10)
	cfg.Log = cmp.Or(cfg.Log, slog.New(slog.DiscardHandler))
	m := &Manager{cfg: cfg, metrics: newMetrics(cfg.Registerer), leaders: map[protocol.TopicPartition]*leader{}}
	m.snapshots.MaxAge = maxSnapshotAge
	m.ctx, m.cancel = context.WithCancel(context.Background())
	return m
}

// Close ends all streams and waits for the manager's goroutines.
func (m *Manager) Close() {
	m.mu.Lock()
	m.cancel()
	m.mu.Unlock()
	m.wg.Wait()
}

var (
	errNotLeading = protocol.Errorf(protocol.CodeNotLeader, "this broker does not lead the partition")
	errClosed     = protocol.Errorf(protocol.CodeShuttingDown, "the broker is shutting down")
)

// BecameLeader starts the timers of a partition's leases, whose clients may never connect again. It does nothing for a
// partition that has none, or that this broker does not lead.
func (m *Manager) BecameLeader(tp protocol.TopicPartition, p Partition) {
	_, lost, leads := p.Leading()
	if !leads || !p.Compacted() {
		return
	}
	needed := true // if the view fails, the lease table retries
	_ = p.ViewKeys(func(v *keyindex.View) error {
		needed = v.Leases > 0
		return nil
	})
	if needed {
		_, _ = m.leader(tp, p, lost) // fails only if there is nothing left to do
	}
}

// leader returns the state of a leadership, and starts it if necessary.
func (m *Manager) leader(tp protocol.TopicPartition, p Partition, lost <-chan struct{}) (*leader, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	switch l := m.leaders[tp]; {
	case m.ctx.Err() != nil:
		return nil, errClosed
	case wait.IsClosed(lost): // a channel is closed before the next leadership begins, so an open one is the newest
		return nil, errNotLeading
	case l != nil && l.lost == lost:
		return l, nil
	}
	l := newLeader(m, tp, p, lost)
	m.leaders[tp] = l
	m.wg.Go(l.confirmRequests)
	m.wg.Go(func() {
		l.expireLeases()
		m.mu.Lock()
		defer m.mu.Unlock()
		if m.leaders[tp] == l {
			delete(m.leaders, tp)
		}
	})
	return l, nil
}

// Client describes the client of a stream. Its functions may be nil.
type Client struct {
	// Account owns the leases that the client grants. A lease without an owner may be used by every client.
	Account string
	// LimitedOwner replaces Account while Authorize returns a scope. The client may then use only the leases of exactly
	// this owner. It is Account, a slash and more text, so that the account's other clients may use those leases too.
	LimitedOwner string
	// AnyLease lets the client renew and revoke the leases of other accounts.
	AnyLease bool
	// Budget bounds the unanswered reads of all streams that share it. If it is nil, the stream has its own.
	Budget *Budget
	// Authorize returns why a request is refused, or else the keys to which it is limited, nil for all. A read is checked
	// just before its data is read. Both goroutines of the stream call it.
	Authorize func(*wire.KeyRequest) (*keyscope.Scope, error)
	// Charge counts the bytes of gets and lists against a quota, and returns how long further ones must wait. It is
	// called again, with 0, after that time. Operations on leases never wait for it.
	Charge func(bytes int) time.Duration
}

var errStale = protocol.Errorf(protocol.CodeNoQuorum, "this replica does not keep up with a leader")

// Open begins a key stream on a partition of a compacted topic. The caller must close the stream.
func (m *Manager) Open(ctx context.Context, p Partition, o *wire.KeyOpen, c Client) (s *Stream, ok wire.KeyOpenOK, err error) {
	c.Budget = cmp.Or(c.Budget, &Budget{})
	s = &Stream{m: m, p: p, client: c, wake: make(chan struct{}, 1), space: make(chan struct{}, 1), indebted: true}
	if o.AnyReplica {
		if err = p.Ready(); err == nil && o.Current {
			var current bool
			if s.lost, current = p.Current(); !current {
				err = errStale
			}
		}
	} else {
		var leads bool
		if ok.Epoch, s.lost, leads = p.Leading(); !leads {
			err = errNotLeading
		}
	}
	if err == nil && !p.Compacted() {
		err = protocol.Errorf(protocol.CodeUnavailable, "the partition's key index has not been created yet")
	}
	if err == nil && !o.AnyReplica {
		if s.leader, err = m.leader(protocol.TopicPartition{Topic: o.Topic, Partition: o.Partition}, p, s.lost); err == nil {
			err = s.leader.awaitLeases(ctx)
		}
	}
	if err != nil {
		return nil, wire.KeyOpenOK{}, err
	}
	s.ctx, s.cancel = context.WithCancel(m.ctx)
	m.metrics.streams.Inc()
	return s, ok, nil
}

// NotCompacted returns the error for a key stream on a topic that is not compacted.
func NotCompacted(topic string) error {
	return protocol.Errorf(protocol.CodeInvalidRequest,
		"topic %s is not compacted: gets, lists and leases need a topic that was created as a compacted one or as a bucket", topic)
}

// RoleFor returns the role on the topic that an operation needs.
func RoleFor(op wire.KeyOp) protocol.Role {
	if op == wire.KeyGet || op == wire.KeyList {
		return protocol.RoleConsume
	}
	return protocol.RolePublish
}
