package mqtt

import (
	"cmp"
	"context"
	"crypto/x509"
	"log/slog"
	"maps"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/time/rate"

	"github.com/trunkline/trunkline/broker/internal/backend"
	"github.com/trunkline/trunkline/broker/internal/listener/accept"
	"github.com/trunkline/trunkline/broker/internal/listener/mqtt/packet"
	"github.com/trunkline/trunkline/broker/internal/transport"
	"github.com/trunkline/trunkline/internal/budget"
)

// Transport names what carries the packets of a connection.
type Transport string

// The transports.
const (
	TCP       Transport = "tcp"
	TLS       Transport = "tls"
	WebSocket Transport = "websocket"
	QUIC      Transport = "quic"
)

// Port is a port for clients. It has either Socket and Reopen, or QUIC.
type Port struct {
	accept.Policy
	Transport Transport
	Socket    net.Listener
	// Reopen binds the address of Socket again, after [Server.Evacuate] has closed it.
	Reopen func() (net.Listener, error)
	// QUIC does the handshakes and checks certificates itself. The caller must close it after the server.
	QUIC *transport.Listener
}

// Config configures a Server.
type Config struct {
	backend.API
	Ports   []Port
	Mapping *Mapping
	// Registry may be nil, in which case subscribers know only Mapping.
	Registry MappingRegistry

	// Origins has the patterns of further sites whose pages may connect over WebSocket; see allowsOrigin.
	Origins []string
	// OnBadCertificate is called for each client that is refused because of its certificate. It must not block.
	OnBadCertificate func(from net.Addr, why error)

	WillGrace        time.Duration // how long a client that Evacuate or Drain has disconnected has to come back
	MaxSessionExpiry time.Duration
	Slots            budget.Demand // what each connection to a TCP port takes
	ConnectionRate   int           // new connections per second on all TCP ports; more wait. 0 means no limit.

	Log        *slog.Logger          // nil: none
	Registerer prometheus.Registerer // nil: none
}

// Server serves MQTT clients.
type Server struct {
	history atomic.Pointer[mappingHistory]

	cfg            Config
	maxPacketBytes int
	maxExpiry      uint32 // seconds
	metrics        *metrics
	logLimit       *rate.Limiter // of lines about failed connections, which anybody can cause

	pace          *rate.Limiter   // of new connections
	running       context.Context // ends with stopAccepting
	stopAccepting context.CancelFunc
	accepting     sync.WaitGroup
	serving       sync.WaitGroup // of conns
	stop          func()         // dismisses all clients, once
	ended         chan struct{}  // closed when the last connection has ended after stop

	mu         sync.Mutex // guards the following
	conns      map[*conn]struct{}
	evacuating bool
	endPhase   context.CancelFunc // ends the evacuation, or else closes the TCP ports
}

// Start serves the clients of the ports. The caller must close the server before the backend, and that closes the TCP
// ports.
func Start(cfg Config) *Server {
	cfg.Log = cmp.Or(cfg.Log, slog.New(slog.DiscardHandler))
	s := &Server{
		cfg: cfg, maxPacketBytes: min(cfg.MaxRecordBytes, backend.MaxSessionRecordBytes), maxExpiry: uint32(cfg.MaxSessionExpiry / time.Second),
		metrics: newMetrics(cfg.Registerer), logLimit: rate.NewLimiter(1, 20), ended: make(chan struct{}), conns: map[*conn]struct{}{},
	}
	s.stop = sync.OnceFunc(s.dismissAll)
	s.running, s.stopAccepting = context.WithCancel(context.Background())
	s.pace = accept.Pace(cfg.ConnectionRate)
	ctx := s.beginPhase()
	for _, port := range cfg.Ports {
		if port.QUIC != nil {
			s.accepting.Go(func() { s.serveQUIC(&port) })
		} else {
			s.accepting.Go(func() { s.servePort(ctx, port) })
		}
	}
	return s
}

// announcedPacketBytes returns the Maximum Packet Size. It is below maxPacketBytes only if a batch has no room for the
// overhead of a record.
func (s *Server) announcedPacketBytes() int {
	return min(s.maxPacketBytes, max(s.cfg.MaxBatchBytes-backend.SessionRecordOverhead, s.cfg.MaxBatchBytes/4))
}

// Drain stops accepting clients and disconnects those that it has. It waits briefly for their sessions to be saved, so
// the broker should call it while it still works with the cluster.
func (s *Server) Drain(ctx context.Context) {
	s.stop()
	select {
	case <-s.ended:
	case <-ctx.Done():
	case <-time.After(drainTimeout):
	}
}

// Close is Drain, but then gives up the sessions that are not saved yet, and waits for all goroutines. The backend
// serves no sessions afterwards.
func (s *Server) Close() {
	ctx, cancel := context.WithTimeout(context.Background(), closeTimeout)
	defer cancel()
	s.Drain(ctx)
	s.cfg.AbandonSessions()
	<-s.ended
}

var errShuttingDown = packet.Errorf(packet.ServerShuttingDown, "this broker is stopping: connect to another one")

func (s *Server) dismissAll() {
	s.mu.Lock() // so that Evacuate starts no further goroutine
	s.stopAccepting()
	s.mu.Unlock()
	s.accepting.Wait()
	for _, c := range s.all() {
		c.dismiss(errShuttingDown)
	}
	go func() {
		s.serving.Wait()
		close(s.ended)
	}()
}

// servePort accepts clients until ctx ends, and then closes the port.
func (s *Server) servePort(ctx context.Context, port Port) {
	accept.Loop(ctx, port.Socket, s.pace, s.cfg.Slots, func(socket net.Conn, lease *budget.Lease) { s.admit(socket, lease, &port) },
		func(err error) { s.warn("cannot accept an MQTT client", "error", err) })
}

func (s *Server) serveQUIC(port *Port) {
	defer port.QUIC.Refuse()
	for {
		socket, err := port.QUIC.AcceptStreamConn(s.running)
		if err != nil {
			return
		}
		s.admit(socket, socket.Lease(), port)
	}
}

// admit serves a new connection unless the broker is drained.
func (s *Server) admit(socket net.Conn, lease *budget.Lease, port *Port) {
	c := newConn(s, socket, port)
	c.lease = lease
	s.mu.Lock()
	drained := s.evacuating
	if !drained {
		s.conns[c] = struct{}{}
	}
	if s.mu.Unlock(); drained {
		c.stop(errDrained)
		socket.Close()
		lease.Release()
		c.report()
		return
	}
	s.serving.Add(1)
	s.metrics.connections.WithLabelValues(string(port.Transport)).Inc()
	go c.serve()
}

func (s *Server) remove(c *conn) {
	c.lease.Release()
	s.mu.Lock()
	delete(s.conns, c)
	s.mu.Unlock()
	s.metrics.connections.WithLabelValues(string(c.port.Transport)).Dec()
	s.serving.Done()
}

func (s *Server) all() []*conn {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Collect(maps.Keys(s.conns))
}

// Recheck closes the TCP connections whose certificates are refused now.
func (s *Server) Recheck() {
	for _, c := range s.all() {
		if err := c.checkCertificate(); err != nil {
			c.stop(err)
		}
	}
}

// Certificates returns the certificates of the connected clients, in no order.
func (s *Server) Certificates() (certs []*x509.Certificate) {
	for _, c := range s.all() {
		if chain := c.chain.Load(); chain != nil {
			certs = append(certs, (*chain)[0])
		}
	}
	return certs
}

// warn logs a problem that a client caused, unless there have been too many. The metrics count all of them.
func (s *Server) warn(msg string, args ...any) {
	if s.logLimit.Allow() {
		s.cfg.Log.Warn(msg, args...)
	}
}
