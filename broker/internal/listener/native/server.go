package native

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trunkline/trunkline/broker/internal/access"
	"github.com/trunkline/trunkline/broker/internal/backend"
	"github.com/trunkline/trunkline/broker/internal/registry"
	"github.com/trunkline/trunkline/broker/internal/transport"
	"github.com/trunkline/trunkline/internal/feed"
	"github.com/trunkline/trunkline/internal/queue"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// Server serves the connections of one or more listeners.
type Server struct {
	cfg      Config
	book     *access.TableCache
	gate     *access.Gate
	meters   access.Meters
	feed     *feed.Manager
	queues   *queue.Manager
	registry *registry.Registry
	metrics  *metrics
	inFlight *backend.Budget // publishes of all connections
	metadata *metadataHub
	pacer    *pushPacer
	moves    *backend.LeaderWatcher

	followers sync.WaitGroup     // the goroutines that serve all connections
	unfollow  context.CancelFunc // ends them
	draining  atomic.Bool
	pacing    atomic.Bool
	consumers atomic.Int64                        // connections that must ping often
	operators atomic.Pointer[[][sha256.Size]byte] // of tokens that may do everything
	wg        sync.WaitGroup                      // connections

	mu     sync.Mutex
	closed chan struct{}      // closed by Close; guarded by mu for closing
	conns  map[*conn]struct{} // guarded by mu
	live   map[*conn]struct{} // of conns, those whose hello was accepted here; guarded by mu

	numbers atomic.Uint64 // of connections
}

// NewServer returns a server that serves nothing yet. It must be closed.
func NewServer(cfg Config) (*Server, error) {
	cfg = cfg.withDefaults()
	if err := cfg.validate(); err != nil {
		return nil, err
	}
	s := &Server{
		cfg:      cfg,
		inFlight: backend.NewBudget(cfg.Limits.ServerInFlightBytes),
		closed:   make(chan struct{}),
		conns:    make(map[*conn]struct{}),
		live:     make(map[*conn]struct{}),
		pacer:    newPushPacer(),
	}
	s.book = access.NewTableCache(cfg.Meta.Access)
	s.operators.Store(sums(cfg.Tokens))
	s.gate = access.NewGate(access.GateConfig{
		Table: s.book.Table, Operators: func() [][sha256.Size]byte { return *s.operators.Load() }, Verifier: cfg.Verifier, Unsure: cfg.Unsure, Now: cfg.Now,
	})
	s.metrics = newMetrics(cfg.Registerer, s.inFlight)
	fc := cfg.Feed
	fc.Partitions = func(id protocol.TopicID) int {
		t, _ := cfg.Meta.Topic(id)
		return len(t.Partitions)
	}
	fc.Partition = func(tp protocol.TopicPartition) (feed.Partition, bool) { return cfg.Partitions.Partition(tp) }
	fc.Log, fc.Registerer = cfg.Log, cfg.Registerer
	fc.OnCursorCreated = func(ctx context.Context, topic protocol.TopicID, name string) {
		s.registry.Register(ctx, topic, name, false, nil)
	}
	s.feed = feed.New(fc)
	s.registry = s.newRegistry()
	s.queues = s.newQueues()
	s.metadata = newMetadataHub(cfg, s.feed.Reassign)
	s.moves = backend.NewLeaderWatcher(cfg.Leaders)
	var ctx context.Context
	ctx, s.unfollow = context.WithCancel(context.Background())
	if cfg.Relay != nil {
		s.followers.Go(func() { s.moves.Run(ctx) })
	}
	s.followers.Go(func() { s.followLeaders(ctx) })
	s.followers.Go(func() { s.registry.Run(ctx) })
	s.followers.Go(func() { s.followAccess(ctx) })
	s.followers.Go(func() { s.watchHeartbeats(ctx) })
	s.followers.Go(func() { s.pacer.run(ctx) })
	return s, nil
}

// Serve accepts connections from src until ctx or the server ends. It does not close src.
func (s *Server) Serve(ctx context.Context, src transport.Source) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() {
		select {
		case <-s.closed:
			cancel()
		case <-ctx.Done():
		}
	}()
	for {
		tc, err := src.Accept(ctx)
		switch {
		case err == nil:
			s.start(tc)
		case ctx.Err() != nil || errors.Is(err, transport.ErrClosed):
			return nil
		default:
			return fmt.Errorf("session: serve %s: %w", src.Addr(), err)
		}
	}
}

// start serves one connection in a goroutine of its own.
func (s *Server) start(tc transport.Conn) {
	c := newConn(s, tc)
	c.number = s.numbers.Add(1)
	if !s.addConn(c) {
		c.hangUp(errShuttingDown())
		return
	}
	go func() {
		defer s.wg.Done()
		defer s.removeConn(c)
		c.serve()
	}()
}

// addConn adds a connection unless the server is closed.
func (s *Server) addConn(c *conn) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	select {
	case <-s.closed:
		return false
	default:
	}
	s.conns[c] = struct{}{}
	s.wg.Add(1)
	return true
}

func (s *Server) removeConn(c *conn) {
	s.mu.Lock()
	delete(s.conns, c)
	s.mu.Unlock()
}

func sums(tokens [][]byte) *[][sha256.Size]byte {
	all := make([][sha256.Size]byte, len(tokens))
	for i, t := range tokens {
		all[i] = sha256.Sum256(t)
	}
	return &all
}

// Refresh pushes a new image to subscribed clients although the metadata did not change: somebody died or came
// back.
func (s *Server) Refresh() { s.metadata.refresh() }

// Advertises reports whether a client that connects now is told of a broker. That follows the metadata by a moment.
func (s *Server) Advertises(id protocol.BrokerID) bool { return s.metadata.hasBroker(id) }

// Drain tells all clients that this broker leaves after grace and refuses new ones.
func (s *Server) Drain(grace time.Duration) {
	s.draining.Store(true)
	for _, c := range s.all() {
		c.goAway("the broker is shutting down", grace)
	}
}

// Connections returns how many clients are connected.
func (s *Server) Connections() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.live)
}

func (s *Server) all() []*conn {
	s.mu.Lock()
	defer s.mu.Unlock()
	all := make([]*conn, 0, len(s.conns))
	for c := range s.conns {
		all = append(all, c)
	}
	return all
}

// addLive notes that the hello of c was accepted. A relayed client is counted and watched by the broker that it is connected to.
func (s *Server) addLive(c *conn) {
	if c.relayed {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.live[c] = struct{}{}
	s.updateLive()
}

// removeLive takes back an enter.
func (s *Server) removeLive(c *conn) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.live, c)
	s.updateLive()
}

// updateLive publishes how many are connected. Called with mu held.
func (s *Server) updateLive() {
	s.metrics.connections.Set(float64(len(s.live)))
	s.pacing.Store(len(s.live) > pacingThreshold)
}

// Usage calls f for each account that is connected, or was and has a rate, with what it uses here.
func (s *Server) Usage(f func(account string, u access.Usage)) { s.meters.Each(f) }

// Quotas calls f for each account that has one, with what its topics take if the quota bounds that.
func (s *Server) Quotas(f func(account string, q wire.Quota, taken access.Space)) {
	stock := s.stock()
	for _, r := range s.book.Table().After("") {
		switch {
		case r.Quota.Partitions > 0 || r.Quota.StoredBytes > 0:
			f(r.Name, r.Quota, stock.UsedBy(r))
		case r.Quota != (wire.Quota{}):
			f(r.Name, r.Quota, access.Space{})
		}
	}
}

func (s *Server) stock() access.Inventory {
	return access.Inventory{Topics: s.cfg.Meta.Metadata().Topics, Footprint: s.cfg.Footprint}
}

// Close ends all connections, each of its streams with CodeShuttingDown, and waits for their goroutines. It
// takes up to closeGrace longer if clients do not hang up by themselves.
func (s *Server) Close() {
	s.mu.Lock()
	select {
	case <-s.closed:
	default:
		close(s.closed)
	}
	s.mu.Unlock()
	s.draining.Store(true)
	for _, c := range s.all() {
		c.stopGracefully(errShuttingDown())
	}
	s.wg.Wait()
	s.unfollow()
	s.followers.Wait()
	s.feed.Close()
	s.queues.Close()
	s.metadata.close()
}

func errShuttingDown() *protocol.Error {
	return protocol.Errorf(protocol.CodeShuttingDown, "the broker is shutting down")
}
