package transport

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"log/slog"
	"net"
	"net/netip"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/quic-go/quic-go"
	"golang.org/x/time/rate"

	"github.com/trunkline/trunkline/broker/internal/auth/pki"
	"github.com/trunkline/trunkline/internal/budget"
	"github.com/trunkline/trunkline/internal/metric"
	"github.com/trunkline/trunkline/protocol"
)

var (
	errDisplaced = errors.New("the broker is full, and another client needs this connection's place")
	errFast      = errors.New("too many pending handshakes")
	errRest      = errors.New("the rest of what was refused")
)

// unprovenPerProcessor is how many strangers a second may come for each processor without a proof of their addresses, when those of a crowd
// are used up: half as many as there is place for. It is a twentieth of what a processor can do.
const unprovenPerProcessor = 50

// restAge is how long the rest of a question may be on its way that was refused: it takes two packets, and the second one alone would look like
// another client, which never goes on. It would have the place that became free meanwhile.
const restAge = 50 * time.Millisecond

// tellRefusals is the least time between two lines of the log about refused clients: they may be thousands a second.
const tellRefusals = 10 * time.Second

// admission counts connections, handshakes included, and decides who may begin one, and in which line of the queue.
//
// A known client shows a token of this broker: it was connected within a day, from the same address. A storm of strangers does not
// keep it out after a restart. Senders of forged addresses get a small part of the processors and half of the table, at most: above that
// a stranger has to answer a Retry, which such a sender never sees.
type admission struct {
	slots    budget.Demand // of QUIC connections
	queue    *handshakeQueue
	unproven *rate.Limiter  // strangers that were not asked for a Retry
	tell     func(net.Addr) // sends an empty datagram

	prefix     string // of the metrics
	refused    *prometheus.CounterVec
	broke      *prometheus.CounterVec
	onMistrust func()
	onRefused  func(net.Addr, error)
	retries    prometheus.Counter
	resumed    prometheus.Counter
	log        *slog.Logger
	often      rate.Sometimes // bounds what is logged of refusals
	mistrust   rate.Sometimes // likewise of certificates
	open       prometheus.Gauge
	tcp        prometheus.Gauge // nil for a protocol without TCP

	mu    sync.Mutex
	asked *recentAddrs // guarded by mu; who was sent a Retry: its token is that of a stranger
	sent  *recentAddrs // guarded by mu; who was sent away a moment ago
}

func newAdmission(cfg Config) *admission {
	set := &metric.Set{Prefix: cmp.Or(cfg.MetricPrefix, "trunkline_transport_")}
	g := &admission{
		slots: cfg.QUICSlots, prefix: set.Prefix,
		queue:    newHandshakeQueue(cfg.Processors, cfg.HandshakesPerSecond),
		unproven: rate.NewLimiter(rate.Limit(unprovenPerProcessor*cfg.Processors), max(1, cfg.QUICSlots.Limit()/2)),
		asked:    newRecentAddrs(retryAge * (cfg.HandshakeTimeout + patience)),
		sent:     newRecentAddrs(restAge),
		log:      cfg.Log, often: rate.Sometimes{Interval: tellRefusals}, mistrust: rate.Sometimes{Interval: tellRefusals},
		refused:    set.CounterVec("refused_connections_total", "Connections that were refused, or closed to make room, by reason.", "reason"),
		broke:      set.CounterVec("mistrusted_handshakes_total", "Handshakes that ended over a certificate, by whose it was: broker or client.", "certificate"),
		onMistrust: cfg.OnMistrust, onRefused: cfg.OnRefused,
		retries: set.Counter("retries_total", "Handshakes that had to prove their address first."),
		resumed: set.Counter("resumed_handshakes_total", "Handshakes that resumed a TLS session."),
		open:    set.Gauge("connections", "Connections of clients, handshakes included."),
	}
	if cfg.Sibling != nil {
		first := cfg.Sibling.gate
		g.refused, g.broke, g.retries, g.resumed, g.open, g.tcp = first.refused, first.broke, first.retries, first.resumed, first.open, first.tcp
		return g
	}
	if cfg.ALPN == protocol.ALPN || cfg.TCP {
		g.tcp = set.Gauge("tcp_connections", "Connections of clients over TCP, without handshakes.")
	}
	set.Register(cfg.Registerer)
	return g
}

// mustProve asks a stranger for a Retry while half of the table, or all that may come unproven, is in use. quic-go has a place for eight
// Retries and drops the others, so that a crowd is quicker without.
func (g *admission) mustProve(a net.Addr) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.slots.HalfFree() && g.unproven.Tokens() >= 1 {
		return false
	}
	g.asked.add(portOf(a), time.Now())
	g.retries.Inc()
	return true
}

// ticket is in the context of each QUIC connection.
type ticket struct {
	line    line
	lease   *budget.Lease
	revoked context.Context // ends if the lease is revoked, which can happen before there is a connection to close
}

type ticketKey struct{}

func ticketOf(ctx context.Context) *ticket { return ctx.Value(ticketKey{}).(*ticket) }

// admit counts a new connection until ctx, which quic-go ends with the connection, is done.
func (g *admission) admit(ctx context.Context, info *quic.ClientInfo) (context.Context, error) {
	from, l := info.RemoteAddr, g.lineOf(info)
	if err := g.checkQueue(from, l); err != nil {
		return nil, err
	}
	revoked, revoke := context.WithCancel(context.Background())
	lease, err := g.acquire(from, revoke)
	if err != nil {
		return nil, err
	}
	g.open.Inc()
	context.AfterFunc(ctx, func() { g.leave(from, lease) })
	if g.queue.busy() { // QUIC answers when the client's turn has come: until then this tells it that somebody is here
		g.tell(from)
	}
	return context.WithValue(ctx, ticketKey{}, &ticket{l, lease, revoked}), nil
}

// checkQueue refuses a client that would wait too long for its handshake.
func (g *admission) checkQueue(from net.Addr, l line) error {
	if g.queue.long(l) {
		g.refuse(from, "fast", errFast)
		return errFast
	}
	return nil
}

// lineOf tells strangers from known clients. A token does not say whether it came with a Retry: that follows from whom one was sent to.
func (g *admission) lineOf(info *quic.ClientInfo) line {
	if !info.AddrVerified {
		g.unproven.Allow()
		return strangers
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.asked.has(portOf(info.RemoteAddr)) {
		return strangers
	}
	return known
}

// queued returns c with a wait for the queue before any cryptography that a client asks for.
func (g *admission) queued(c *tls.Config) *tls.Config {
	perClient := c.GetConfigForClient
	c.GetConfigForClient = func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		t := ticketOf(hello.Context())
		resume := t.lease.Pause()
		g.queue.wait(t.line, func() { g.tell(hello.Conn.RemoteAddr()) })
		if resume(); t.revoked.Err() != nil {
			return nil, errDisplaced
		}
		if perClient == nil {
			return nil, nil //nolint:nilnil // TLS takes it for "the same"
		}
		return perClient(hello)
	}
	return c
}

// refuse counts a refusal, and logs one of many.
func (g *admission) refuse(from net.Addr, reason string, why error) {
	g.refused.WithLabelValues(reason).Inc()
	g.often.Do(func() {
		g.log.Warn("clients are refused; "+g.prefix+"refused_connections_total counts them", "reason", reason, "err", why, "remote", from)
	})
}

// The alerts of TLS that are about the other side's certificate (RFC 8446, 6.2): bad_certificate to unknown_ca, and certificate_required.
const (
	firstCertificateAlert = 42
	lastCertificateAlert  = 48
	certificateRequired   = 116
)

func aboutCertificate(alert uint64) bool {
	return alert >= firstCertificateAlert && alert <= lastCertificateAlert || alert == certificateRequired
}

// broken takes in why a handshake ended, and tells of certificates that are not trusted: such a client comes again and again, and stands still.
func (g *admission) broken(from net.Addr, why error) {
	var te *quic.TransportError
	if !errors.As(why, &te) || !te.ErrorCode.IsCryptoError() || !aboutCertificate(uint64(te.ErrorCode&0xff)) {
		return
	}
	whose := "client"
	if te.Remote {
		whose = "broker"
	}
	g.mistrusted(from, whose, why)
}

// mistrusted counts a client that cannot connect over a certificate, and logs one of many.
func (g *admission) mistrusted(from net.Addr, whose string, why error) {
	g.broke.WithLabelValues(whose).Inc()
	if g.onMistrust != nil {
		g.onMistrust()
	}
	if g.onRefused != nil && whose == "client" {
		g.onRefused(from, why)
	}
	g.mistrust.Do(func() {
		if cert := pki.Expired(why); cert != nil {
			g.log.Warn("the certificate of a client has expired: it cannot connect", "certificate", pki.NameOf(cert), "expired", cert.NotAfter, "remote", from)
			return
		}
		g.log.Warn("a client handshake failed because of a certificate; "+g.prefix+"mistrusted_handshakes_total counts them", "of", whose, "err", why, "remote", from)
	})
}

// acquire returns the lease of a new QUIC connection.
func (g *admission) acquire(from net.Addr, revoke func()) (*budget.Lease, error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.sent.fresh(portOf(from), time.Now()) {
		return nil, errRest
	}
	lease, err := g.slots.TryAcquire(budget.Source(from), revoke)
	if err != nil {
		g.sent.add(portOf(from), time.Now())
		g.refuse(from, "full", err)
	}
	return lease, err
}

// leave releases the lease of a connection that has ended.
func (g *admission) leave(from net.Addr, lease *budget.Lease) {
	lease.Release()
	g.open.Dec()
	if err := lease.Err(); err != nil {
		g.refuse(from, "full", err)
	}
}

func portOf(a net.Addr) netip.AddrPort {
	u, ok := a.(interface{ AddrPort() netip.AddrPort })
	if !ok {
		return netip.AddrPort{}
	}
	p := u.AddrPort()
	return netip.AddrPortFrom(p.Addr().Unmap().WithZone(""), p.Port())
}
