package sessionstore

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/trunkline/trunkline/broker/internal/mqtt/publisher"
	"github.com/trunkline/trunkline/internal/engine/coordinator"
	"github.com/trunkline/trunkline/internal/engine/keyindex"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
	"github.com/trunkline/trunkline/protocol/wire"
)

// Partitions is the number of partitions of the sessions topic. It must never change.
const Partitions = 8

const retryPause = 100 * time.Millisecond

// PartitionOf returns the partition that holds a session.
func PartitionOf(id string) protocol.Partition {
	return protocol.Partition(protocol.PartitionerFNV1a.Partition([]byte(id), Partitions))
}

// Partition is a replica of the sessions topic. Its methods are those of keyserver.Partition.
type Partition interface {
	coordinator.Partition
	Leading() (epoch protocol.Epoch, lost <-chan struct{}, ok bool)
	ViewKeys(f func(*keyindex.View) error) error
}

// Config connects a Coordinator to the broker. All fields but OnDropped and Registerer are required.
type Config struct {
	// Partition returns the local replica of a partition of the sessions topic, if there is one.
	Partition func(protocol.Partition) (Partition, bool)
	Alive     func(protocol.BrokerID) bool
	// PlaceWill checks the rights of a will's author, and is then publisher.Place. It must not block.
	PlaceWill func(w *wire.SessionWill, r *batch.Record) (protocol.TopicPartition, error)
	Appender  publisher.Appender
	Publisher *publisher.Publisher
	Groups    Groups
	// OnDropped reports wills or QoS 2 messages of a partition's sessions that will never be published. It must not block.
	OnDropped func(p protocol.Partition, messages int, why error)

	Now        func() time.Time // the time that the brokers agree on; leases use the monotonic clock
	Log        *slog.Logger
	Registerer prometheus.Registerer
}

// Coordinator serves the sessions of the partitions that this broker leads. It is safe for concurrent use.
type Coordinator struct {
	cfg  Config
	ctx  context.Context // ends with Close
	stop context.CancelFunc
	wg   sync.WaitGroup

	wills, dropped prometheus.Counter

	mu     sync.Mutex // guards stores, and orders the start of a store before Close
	stores [Partitions]*store
}

// NewCoordinator returns a coordinator. The caller must close it.
func NewCoordinator(cfg Config) *Coordinator {
	c := &Coordinator{
		cfg: cfg,
		wills: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "trunkline_mqtt_wills_total", Help: "Wills that became due.",
		}),
		dropped: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "trunkline_mqtt_outbox_dropped_total", Help: "Wills and stored QoS 2 messages that their topic or the access rules refused.",
		}),
	}
	if cfg.Registerer != nil {
		cfg.Registerer.MustRegister(c.wills, c.dropped)
	}
	c.ctx, c.stop = context.WithCancel(context.Background())
	return c
}

// drop accounts for messages that will never be published.
func (c *Coordinator) drop(p protocol.Partition, messages int, why error) {
	if c.dropped.Add(float64(messages)); c.cfg.OnDropped != nil {
		c.cfg.OnDropped(p, messages, why)
	}
}

// Close fails the calls that wait, and waits for the coordinator's goroutines.
func (c *Coordinator) Close() {
	c.mu.Lock()
	c.stop()
	c.mu.Unlock()
	c.wg.Wait()
}

// BecameLeader takes over the leases, wills and outbox of a partition. It does not block.
func (c *Coordinator) BecameLeader(p protocol.Partition) {
	_, _ = c.store(p) // without the leadership there is nothing to take over
}

// Update serves a request. An error means that some of its changes may have been applied.
func (c *Coordinator) Update(ctx context.Context, r *wire.UpdateSessions) (*wire.SessionsUpdated, error) {
	s, err := c.loadedStore(ctx, r.Partition)
	if err != nil {
		return nil, err
	}
	return s.update(ctx, r)
}

func (c *Coordinator) loadedStore(ctx context.Context, p protocol.Partition) (*store, error) {
	s, err := c.store(p)
	if err != nil {
		return nil, err
	}
	return s, s.await(ctx, s.loaded)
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
		return nil, protocol.Errorf(protocol.CodeNotLeader, "this broker does not lead partition %d of %s", p, protocol.SessionsTopic)
	}
	if old := c.stores[p]; old == nil || old.lost != lost || old.ctx.Err() != nil {
		s := newStore(c, p, part, lost)
		c.stores[p] = s
		c.wg.Go(func() {
			if old != nil {
				<-old.ended // it may still propose a write
			}
			c.run(s)
		})
	}
	return c.stores[p], nil
}

// run serves a store, and replaces it if it fails while this broker leads.
func (c *Coordinator) run(s *store) {
	err := s.serve()
	if wait.IsClosed(s.lost) || !wait.For(c.ctx, retryPause) {
		return
	}
	if !wait.IsClosed(s.lost) && !errors.Is(err, protocol.ErrNoQuorum) {
		c.cfg.Log.Warn("the sessions of a partition will be loaded again", "partition", s.number, "err", err)
	}
	c.BecameLeader(s.number)
}
