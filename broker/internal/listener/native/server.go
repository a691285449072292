package native

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trunkline/trunkline/broker/internal/backend"
	"github.com/trunkline/trunkline/broker/internal/transport"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
)

// Server serves native connections from one or more sources.
type Server struct {
	cfg     Config
	metrics *metrics
	hubs    map[string]*metadataHub // by the name of the listener, because the addresses of brokers differ
	pacer   *pushPacer
	notices noticeTargets

	produceStreams produceStreams

	background sync.WaitGroup     // the goroutines that serve all connections
	stop       context.CancelFunc // ends them
	draining   atomic.Bool
	pacing     atomic.Bool
	consumers  atomic.Int64   // connections that must ping often
	evicted    atomic.Uint64  // connections that limitReceiveBuffers has closed
	wg         sync.WaitGroup // connections

	mu     sync.Mutex
	closed chan struct{}      // closed by Close; guarded by mu for closing
	conns  map[*conn]struct{} // guarded by mu
	live   map[*conn]struct{} // of conns, those whose hello was accepted here; guarded by mu

}

// NewServer returns a server that serves nothing yet. The caller must close it before the backend.
func NewServer(cfg Config) (*Server, error) {
	cfg.Limits = cfg.Limits.withDefaults()
	cfg.Limits.InFlightBytes = max(cfg.Limits.InFlightBytes, cfg.MaxBatchBytes)
	if cfg.Limits.HeartbeatLost < 2*cfg.Limits.Heartbeat {
		return nil, errors.New("session: HeartbeatLost must be at least twice Heartbeat")
	}
	cfg.Log = cmp.Or(cfg.Log, slog.New(slog.DiscardHandler))
	s := &Server{
		cfg:     cfg,
		metrics: newMetrics(cfg.Registerer),
		hubs:    map[string]*metadataHub{"": newMetadataHub(cfg)},
		pacer:   newPushPacer(),
		closed:  make(chan struct{}),
		conns:   make(map[*conn]struct{}),
		live:    make(map[*conn]struct{}),
	}
	for _, l := range cfg.Listeners {
		own := cfg
		own.Metadata = cfg.Metadata.For(l)
		s.hubs[l.Name] = newMetadataHub(own)
	}
	var ctx context.Context
	ctx, s.stop = context.WithCancel(context.Background())
	s.background.Go(func() { s.watchHeartbeats(ctx) })
	s.background.Go(func() { s.sendOverloadNotices(ctx) })
	s.background.Go(func() { s.pacer.run(ctx) })
	s.background.Go(func() { s.limitReceiveBuffers(ctx) })
	return s, nil
}

// Serve accepts connections from src until ctx or the server ends. It does not close src.
func (s *Server) Serve(ctx context.Context, src transport.Source) error {
	return s.ServeListener(ctx, src, backend.Listener{})
}

// ServeListener is like Serve for the clients of a particular listener.
func (s *Server) ServeListener(ctx context.Context, src transport.Source, l backend.Listener) error {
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
			s.start(tc, l)
		case ctx.Err() != nil || errors.Is(err, transport.ErrClosed):
			return nil
		default:
			return fmt.Errorf("session: serve %s: %w", src.Addr(), err)
		}
	}
}

// start serves one connection in a goroutine of its own.
func (s *Server) start(tc transport.Conn, l backend.Listener) {
	c := newConn(s, tc)
	c.listener = l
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
	if wait.IsClosed(s.closed) {
		return false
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

// Refresh pushes the list of brokers again, because one has failed or returned.
func (s *Server) Refresh() {
	for _, h := range s.hubs {
		h.refresh()
	}
}

// Advertises reports whether the metadata for new clients includes a broker. It lags the metadata slightly.
func (s *Server) Advertises(id protocol.BrokerID) bool {
	for _, h := range s.hubs {
		if !h.hasBroker(id) {
			return false
		}
	}
	return true
}

// Drain tells all clients that this broker leaves after grace and refuses new ones.
func (s *Server) Drain(grace time.Duration) {
	s.draining.Store(true)
	for _, c := range s.all() {
		c.goAway("the broker is shutting down", grace)
	}
}

// Connections returns how many clients are connected to this listener.
func (s *Server) Connections() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.live)
}

func (s *Server) all() []*conn {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Collect(maps.Keys(s.conns))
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

// removeLive undoes addLive.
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
	s.DisconnectAll(errShuttingDown())
	s.wg.Wait()
	s.stop()
	s.background.Wait()
	for _, h := range s.hubs {
		h.close()
	}
}

// DisconnectAll closes the current connections.
func (s *Server) DisconnectAll(why *protocol.Error) {
	for _, c := range s.all() {
		c.Disconnect(why)
	}
}

func errShuttingDown() *protocol.Error {
	return protocol.Errorf(protocol.CodeShuttingDown, "the broker is shutting down")
}
