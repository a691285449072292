package transaction

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/trunkline/trunkline/internal/engine/coordinator"
	"github.com/trunkline/trunkline/internal/engine/keyindex"
	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// Partition is a replica of the transactions topic. Its methods are those of keyserver.Partition.
type Partition interface {
	coordinator.Partition
	Leading() (epoch protocol.Epoch, lost <-chan struct{}, ok bool)
	ReadIndex(context.Context) error
	ViewKeys(f func(*keyindex.View) error) error
}

// Config connects a Coordinator to the broker. All fields but Registerer are required.
type Config struct {
	// Partition returns the local replica of a partition of the transactions topic, if there is one.
	Partition func(protocol.Partition) (Partition, bool)
	// Apply has the leader of any partition commit an operation. It retries until the operation succeeds, is refused or
	// ctx ends.
	Apply func(ctx context.Context, to protocol.TopicPartition, o state.Op) error
	// Offline returns an error if a partition cannot have a leader until a broker returns. It must not block.
	Offline    func(protocol.TopicPartition) error
	Now        func() time.Time // the time that the brokers agree on; timeouts use the monotonic clock
	Log        *slog.Logger
	Registerer prometheus.Registerer
}

// Caller is the client on whose behalf a call is made. The zero value may use every ID.
type Caller struct {
	// Account becomes the owner of an ID that has none. Unless it is "", it may not use the IDs of other accounts.
	Account string
	Client  string
	// Connected is when the client's connection to this broker was opened; see [ErrStaleConnection].
	Connected time.Time
}

// Coordinator serves the IDs of the partitions that this broker leads. It is safe for concurrent use. Its errors are of
// type *protocol.Error unless a method says otherwise, and CodeNotLeader means that another broker must be asked.
type Coordinator struct {
	cfg     Config
	metrics metrics
	ctx     context.Context // ends with Close
	stop    context.CancelFunc
	wg      sync.WaitGroup

	mu     sync.Mutex // guards stores, and orders the start of a store before Close
	stores [Partitions]*store
}

// New returns a coordinator. The caller must close it.
func New(cfg Config) *Coordinator {
	c := &Coordinator{cfg: cfg}
	c.metrics = newMetrics(c)
	c.ctx, c.stop = context.WithCancel(context.Background())
	return c
}

// Close fails the calls that wait, and waits for the coordinator's goroutines.
func (c *Coordinator) Close() {
	c.mu.Lock()
	c.stop()
	c.mu.Unlock()
	c.wg.Wait()
}

// BecameLeader takes over the transactions of a partition of the transactions topic. It does not block.
func (c *Coordinator) BecameLeader(p protocol.Partition) {
	_, _ = c.store(p) // without the leadership there is nothing to take over
}

// store returns the store of a partition's current leadership, which may still be loading.
func (c *Coordinator) store(p protocol.Partition) (*store, error) {
	c.mu.Lock() // first, so that a stale leadership cannot replace the store of a newer one
	defer c.mu.Unlock()
	part, ok := c.cfg.Partition(p)
	var lost <-chan struct{}
	if ok = ok && p < Partitions && c.ctx.Err() == nil; ok {
		_, lost, ok = part.Leading()
	}
	if !ok {
		return nil, protocol.Errorf(protocol.CodeNotLeader, "this broker does not lead partition %d of %s", p, protocol.TransactionsTopic)
	}
	if s := c.stores[p]; s == nil || s.lost != lost || s.ctx.Err() != nil {
		s = newStore(c, p, part, lost)
		c.stores[p] = s
		c.wg.Go(func() { c.run(s) })
	}
	return c.stores[p], nil
}

// run serves a store, and replaces it if it fails while this broker leads. Decided transactions must be finished
// although no client asks.
func (c *Coordinator) run(s *store) {
	err := s.serve()
	if wait.IsClosed(s.lost) || !wait.For(c.ctx, retryPause) {
		return
	}
	if !wait.IsClosed(s.lost) && !errors.Is(err, protocol.ErrNoQuorum) {
		c.cfg.Log.Warn("the transactions of a partition will be loaded again", "partition", s.number, "err", err)
	}
	c.BecameLeader(s.number)
}

// loadedStore is store for a call.
func (c *Coordinator) loadedStore(ctx context.Context, p protocol.Partition) (*store, error) {
	s, err := c.store(p)
	if err != nil {
		return nil, err
	}
	return s, s.await(ctx, s.loaded)
}

// eachOpen visits the open transactions in memory. The function must not block.
func (c *Coordinator) eachOpen(visit func(*wire.TransactionInfo)) {
	c.mu.Lock()
	stores := c.stores
	c.mu.Unlock()
	for _, s := range stores {
		if s != nil {
			s.each(false, func(t *entry) { visit(&t.TransactionInfo) })
		}
	}
}
