package transport

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quic-go/quic-go"

	"github.com/trunkline/trunkline/internal/sockets"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/mux"
	"github.com/trunkline/trunkline/protocol/udp"
)

// ErrClosed is returned by Accept after Close.
var ErrClosed = errors.New("transport: listener closed")

// received is a socket that quic-go reads by a receiver.
type received struct {
	*net.UDPConn
	*udp.Receiver
}

// Listener accepts client connections on one UDP socket, and on the TCP port of the same number.
type Listener struct {
	socket  net.PacketConn
	quic    *quic.Transport
	early   *quic.EarlyListener // gives a connection when its turn has come
	ready   chan Conn           // those that are connected; closed when there will be no more
	gate    *admission
	pending sync.WaitGroup // run, and the QUIC connections that Accept has not returned yet
	growth  *atomic.Int64  // bytes that may still be given to growing windows

	tcp     net.Listener // nil: only QUIC is served
	tcpErr  error
	serving sync.WaitGroup  // the TCP listener and its connections
	ctx     context.Context // ends them
	cancel  context.CancelFunc

	pipes chan net.Conn // from DialInProcess

	blackHoles *blackHoleWatcher
	windows    Windows

	certified certifiedConns
	close     func() error // once
}

// Windows holds how many unread bytes a connection can buffer at least, and one of its streams at most.
type Windows struct{ Connection, Stream int }

// Windows returns the flow-control windows of an authenticated connection.
func (l *Listener) Windows() Windows { return l.windows }

// Listen binds the socket and begins to accept.
func Listen(cfg Config) (*Listener, error) {
	cfg = cfg.withDefaults()
	if err := cfg.validate(); err != nil {
		return nil, err
	}
	l := &Listener{ready: make(chan Conn), pipes: make(chan net.Conn)}
	l.windows = Windows{Connection: cfg.ConnWindowNow, Stream: max(cfg.StreamWindow, mux.InitialWindow)}
	err := l.openSockets(cfg)
	if err != nil {
		return nil, err
	}
	socket := l.socket
	l.gate = newAdmission(cfg)
	l.certified = certifiedConns{check: cfg.CheckClient, gate: l.gate, conns: map[Conn][]*x509.Certificate{}}
	l.gate.tell = func(to net.Addr) { _, _ = socket.WriteTo(nil, to) }
	if cfg.Sibling != nil {
		l.growth = cfg.Sibling.growth
	} else {
		l.growth = new(atomic.Int64)
		l.growth.Store(int64(cfg.GrowBudget))
	}
	l.quic = &quic.Transport{
		Conn:                socket,
		ConnContext:         l.gate.admit,
		VerifySourceAddress: l.gate.mustProve,
	}
	if cfg.ResetKey != nil {
		l.quic.StatelessResetKey = (*quic.StatelessResetKey)(cfg.ResetKey)
	}
	if cfg.TokenKey != nil {
		l.quic.TokenGeneratorKey = (*quic.TokenGeneratorKey)(cfg.TokenKey)
	}
	l.early, err = l.quic.ListenEarly(l.gate.queued(serverTLS(cfg.TLS, cfg.ALPN)), l.quicConfig(cfg))
	if err != nil {
		return nil, errors.Join(fmt.Errorf("transport: listen: %w", err), socket.Close(), l.closeTCP())
	}
	l.close = sync.OnceValue(l.shut)
	l.ctx, l.cancel = context.WithCancel(context.Background())
	if l.tcp != nil {
		l.serving.Go(func() { l.acceptTCP(cfg) })
	}
	l.serving.Go(func() { l.acceptPipes(&cfg) })
	l.blackHoles = newBlackHoleWatcher(cfg.Log)
	go l.blackHoles.run(l.gate.queue.closed)
	l.pending.Add(1)
	go l.run(cfg.HandshakeTimeout)
	return l, nil
}

func openSocket(cfg Config) (net.PacketConn, error) {
	if cfg.Socket != nil {
		return cfg.Socket, nil
	}
	socket, err := sockets.Or(cfg.Network, sockets.Kernel{}).ListenPacket("udp", cfg.Listen)
	if err != nil {
		return nil, fmt.Errorf("transport: listen on %q: %w", cfg.Listen, err)
	}
	if kernel, ok := socket.(*net.UDPConn); ok {
		return received{kernel, udp.NewReceiver(kernel)}, nil
	}
	return socket, nil
}

// run waits for the rest of each handshake whose turn has come, until Close.
func (l *Listener) run(silence time.Duration) {
	defer close(l.ready)
	defer l.serving.Wait()
	defer l.pending.Wait()
	defer l.pending.Done()
	for {
		c, err := l.early.Accept(context.Background())
		if err != nil {
			return
		}
		l.pending.Go(func() { l.finish(c, silence) })
	}
}

// finish hands c to Accept once it is connected. It gives c up when nothing has come for as long as silence; quic-go itself would wait as long for
// a client that has left as for the turn of one.
func (l *Listener) finish(c *quic.Conn, silence time.Duration) {
	context.AfterFunc(ticketOf(c.Context()).revoked, func() { _ = (&conn{quic: c}).Close(protocol.CodeTooManyConns, errDisplaced.Error()) })
	look := time.NewTicker(silence)
	defer look.Stop()
	for heard, done := uint64(0), false; !done; {
		select {
		case <-c.HandshakeComplete():
			l.blackHoles.add(c)
			done = true
		case <-look.C:
			now := c.ConnectionStats().PacketsReceived
			if now == heard {
				_ = c.CloseWithError(0, "the handshake took too long")
				return
			}
			heard = now
		case <-l.gate.queue.closed:
			refuseAtShutdown(&conn{quic: c})
			return
		case <-c.Context().Done():
			l.gate.broken(c.RemoteAddr(), context.Cause(c.Context()))
			return
		}
	}
	state := c.ConnectionState().TLS
	l.deliver(&conn{quic: c}, &state)
}

// deliver hands a connection whose handshake is complete to Accept, unless its certificate is refused.
func (l *Listener) deliver(c Conn, state *tls.ConnectionState) {
	if state.DidResume {
		l.gate.resumed.Inc()
	}
	if !l.certified.admit(c, state.VerifiedChains) {
		return
	}
	select {
	case l.ready <- c:
	case <-c.Context().Done():
	case <-l.gate.queue.closed:
		refuseAtShutdown(c)
	}
}

// refuseAtShutdown closes a connection that was never accepted. Its client would otherwise take the silence for a busy
// broker, and wait for seconds before it tries another one.
func refuseAtShutdown(c Conn) { _ = c.Close(protocol.CodeShuttingDown, "the broker is shutting down") }

func (l *Listener) quicConfig(cfg Config) *quic.Config {
	return &quic.Config{
		HandshakeIdleTimeout:           cfg.HandshakeTimeout + patience, // a client that waits for its turn is not answered
		MaxIdleTimeout:                 cfg.IdleTimeout,
		InitialPacketSize:              udp.FirstPacket,
		InitialStreamReceiveWindow:     uint64(min(cfg.StreamWindow, 256<<10)),
		MaxStreamReceiveWindow:         uint64(cfg.StreamWindow),
		InitialConnectionReceiveWindow: uint64(cfg.ConnWindowNow),
		MaxConnectionReceiveWindow:     uint64(cfg.ConnWindow),
		AllowConnectionWindowIncrease:  l.grow,
		MaxIncomingStreams:             int64(cfg.MaxStreams),
		MaxIncomingUniStreams:          -1,
		RequireStreamCreditRelease:     true,
	}
}

// grow grants a connection window more bytes out of the listener's budget and takes them back when
// the connection ends. It is called inside quic-go and must not call any method of conn that locks.
func (l *Listener) grow(conn *quic.Conn, delta uint64) bool {
	if !l.takeGrowth(int64(delta)) {
		return false
	}
	context.AfterFunc(conn.Context(), func() { l.growth.Add(int64(delta)) })
	return true
}

func (l *Listener) takeGrowth(n int64) bool {
	if l.growth.Add(-n) < 0 {
		l.growth.Add(n)
		return false
	}
	return true
}

// serverTLS returns c with an application protocol, also where c is replaced per client.
func serverTLS(c *tls.Config, alpn string) *tls.Config {
	c = c.Clone()
	c.NextProtos = []string{alpn}
	c.MinVersion = tls.VersionTLS13
	c.DynamicRecordSizingDisabled = true
	if perClient := c.GetConfigForClient; perClient != nil {
		c.GetConfigForClient = func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
			cc, err := perClient(hello)
			if cc != nil {
				cc = serverTLS(cc, alpn)
			}
			return cc, err
		}
	}
	return c
}

// Addr returns the address that is bound.
func (l *Listener) Addr() net.Addr { return l.socket.LocalAddr() }

// Accept returns the next connection whose handshake is done.
func (l *Listener) Accept(ctx context.Context) (Conn, error) {
	select {
	case c, ok := <-l.ready:
		if !ok {
			return nil, ErrClosed
		}
		return c, nil
	case <-ctx.Done():
		return nil, fmt.Errorf("transport: accept: %w", ctx.Err())
	}
}

// Close stops accepting and closes the socket. Accepted connections must have been closed before: those left
// are dropped without a word to their peers.
func (l *Listener) Close() error { return l.close() }

func (l *Listener) shut() error {
	close(l.gate.queue.closed)
	defer l.serving.Wait()
	defer l.cancel()
	err := errors.Join(l.closeTCP(), l.early.Close())
	l.pending.Wait()
	return errors.Join(err, l.quic.Close(), l.socket.Close())
}

func (l *Listener) closeTCP() error {
	if l.tcp == nil {
		return nil
	}
	return l.tcp.Close()
}
