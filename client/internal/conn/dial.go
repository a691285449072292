package conn

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"time"

	"github.com/quic-go/quic-go"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/frame"
	"github.com/trunkline/trunkline/protocol/udp"
	"github.com/trunkline/trunkline/protocol/wire"
)

const (
	// idleTimeout ends a connection on which nothing was heard. Pings find out much earlier; one that rests has none for long.
	idleTimeout = time.Minute
	// openTimeout bounds the wait for the broker's stream limit.
	openTimeout = 3 * time.Second
	// maxStreamWindow is far above the credit of a subscription, and everything that arrives is read
	// at once, so neither window ever stops a stream.
	maxStreamWindow = 24 << 20
	maxConnWindow   = 128 << 20
)

// Errors that end a connection from this side.
var (
	ErrRefused  = errors.New("nothing is listening at the broker's address")
	ErrSilent   = errors.New("the broker does not answer pings")
	ErrReplaced = errors.New("connection not needed any more")
)

var errFull = errors.New("the broker is not accepting more connections (limits.max_connections, limits.handshake_rate)")

// Events receives what a broker pushes. Calls come from the connection's goroutine in the order of the
// frames and must not block.
type Events interface {
	Metadata(c *Conn, m *wire.Metadata)
	Changes(c *Conn, m *wire.MetadataChange)
	Leaders(c *Conn, leaders []wire.Leader)
	GoAway(c *Conn, g *wire.GoAway)
	Overload(c *Conn, m *wire.Overload)
	// Silent tells that nothing is heard of the broker any more, or that something is again. A connection of which nobody hears for long ends.
	Silent(c *Conn, silent bool)
	// Late tells that packets to the broker have stayed unacknowledged for a pause between pings: other brokers may know why.
	Late(c *Conn)
}

// Config says who the client is.
type Config struct {
	TLS       *tls.Config // NextProtos is set by Dial, ServerName too if it is empty
	Name      string
	Version   string
	Token     []byte
	Transport Transport
	Known     *Known // nil: a stranger at every dial
	// Credentials, if set, is asked before each dial for what counts in place of TLS and Token.
	Credentials func(context.Context) (*tls.Config, []byte)
	// Replaced counts how often Credentials has had something new to return. It is called only after a refusal, and may be nil.
	Replaced func() uint64
}

// Shown returns a number that changes whenever the client has something else to show to brokers.
func (c *Config) Shown() uint64 {
	if c.Replaced == nil {
		return 0
	}
	return c.Replaced()
}

// current returns c with the credentials of now.
func (c *Config) current(ctx context.Context) *Config {
	if c.Credentials == nil {
		return c
	}
	now := *c
	now.TLS, now.Token = c.Credentials(ctx)
	return &now
}

// Crowded reports whether a broker refused an attempt because too many clients wait already.
func Crowded(err error) bool {
	var te *quic.TransportError
	return errors.As(err, &te) && te.ErrorCode == quic.ConnectionRefused
}

// Permanent reports whether a failed dial would fail again: certificates, versions, credentials.
func Permanent(err error) bool {
	if te, ok := errors.AsType[*quic.TransportError](err); ok && te.ErrorCode.IsCryptoError() {
		return true
	}
	if _, ok := errors.AsType[*quic.VersionNegotiationError](err); ok {
		return true
	}
	var pe *protocol.Error
	return errors.As(err, &pe) && !pe.Code.Retryable()
}

// withAlert lets errors.Is find the [tls.AlertError] with which a broker ended the handshake. The text is unchanged.
func withAlert(err error) error {
	te, ok := errors.AsType[*quic.TransportError](err)
	if !ok || !te.Remote || !te.ErrorCode.IsCryptoError() {
		return err
	}
	return fmt.Errorf("%w%.0w", err, tls.AlertError(te.ErrorCode-0x100)) // RFC 9001, section 4.8
}

// Target is where to connect.
type Target struct {
	Addr      string                  // host and port, as they were given
	At        netip.AddrPort          // one of their addresses
	Patience  time.Duration           // how long to wait for the first packet; 0: turnPatience
	Topics    *wire.MetadataSubscribe // what the broker is to tell of at first; nil: everything
	Transport Transport               // overrides Config.Transport unless it is Auto
	Heard     func()                  // called whenever packets have come, until connected; it must not block, and may be nil
}

// turnPatience is how long a broker may leave an attempt without another packet: while it has a client wait for its turn it says so every two
// seconds.
const turnPatience = 6 * time.Second

// Dial connects to a broker, says hello and subscribes to metadata; a broker without protocol.FeatureMetadataChanges tells all of it. Nothing is read
// or watched until Start. A refused packet ends the attempt at once. One that is answered is not given up while the broker goes on: begun anew, it would only cost both sides the work again.
func Dial(ctx context.Context, to Target, cfg *Config) (*Conn, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	where := to.Addr
	if ip := to.At.String(); ip != to.Addr {
		where = fmt.Sprintf("%s (%s)", to.Addr, ip)
	}
	c := &Conn{cfg: cfg, addr: to.Addr, at: to.At, pongs: make(chan []byte, 4), nudged: make(chan struct{}, 1)}
	c.topics.Store(cmp.Or(to.Topics, new(wire.MetadataSubscribe)))
	c.onRefused = func() { cancel(ErrRefused) }
	l := new(quicLink)
	c.link, c.transport = l, QUIC
	var err error
	if l.sock, err = openSocket(ctx, c.at, c.refused, to.Heard); err != nil {
		return nil, fmt.Errorf("dial %s: %w", where, err)
	}
	if cfg.Known.wasClosed(c.at) && l.sock.knock() {
		c.release()
		return nil, fmt.Errorf("dial %s: %w", where, ErrRefused)
	}
	now := cfg.current(ctx)
	c.token = now.Token
	go l.sock.watchSilence(ctx, cancel, cmp.Or(to.Patience, turnPatience)) // ends with the attempt
	err = c.dial(ctx, l, now)
	cfg.Known.note(c.at, err)
	if err != nil {
		c.release()
		c.tickets.after(err)
		return nil, fmt.Errorf("dial %s: %w", where, withAlert(err))
	}
	if err := c.hello(ctx, now); err != nil {
		c.link.close(protocol.CodeClosing, "hello failed")
		c.release()
		c.tickets.after(err)
		return nil, fmt.Errorf("hello to %s: %w", where, withAlert(err))
	}
	l.sock.connected.Store(true)
	c.mu.Lock()
	c.onRefused = func() { c.nudge(portRefused) }
	c.mu.Unlock()
	return c, nil
}

// refused is called by the socket.
func (c *Conn) refused() {
	c.mu.Lock()
	f := c.onRefused
	c.mu.Unlock()
	f()
}

// Start begins heartbeats and the delivery of events. It is called once, before Close.
func (c *Conn) Start(ev Events) {
	c.events = ev
	c.wg.Go(c.readControl)
	c.wg.Go(c.writeControl)
}

// dial makes the QUIC connection.
func (c *Conn) dial(ctx context.Context, l *quicLink, cfg *Config) error {
	t := cfg.TLS.Clone()
	t.NextProtos = []string{protocol.ALPN}
	if t.ServerName == "" {
		host, _, err := net.SplitHostPort(c.addr)
		if err != nil {
			return err
		}
		t.ServerName = host
	}
	if t.ClientSessionCache != nil {
		c.tickets = tickets{t.ClientSessionCache, t.ServerName + " " + c.at.String()}
		t.ClientSessionCache = c.tickets
	}
	l.tr = &quic.Transport{Conn: l.sock.packetConn()}
	q := quicConfig()
	if cfg.Known != nil {
		q.TokenStore = cfg.Known.at(c.at.String())
	}
	var err error
	l.Conn, err = l.tr.Dial(ctx, l.sock.RemoteAddr(), t, q)
	if err != nil && ctx.Err() != nil {
		return context.Cause(ctx)
	}
	if te, ok := errors.AsType[*quic.TransportError](err); ok && te.Remote && te.ErrorCode == quic.ConnectionRefused {
		return fmt.Errorf("%w: %w", errFull, err)
	}
	if err != nil {
		return err
	}
	c.done = c.link.Context().Done()
	return nil
}

func quicConfig() *quic.Config {
	return &quic.Config{
		HandshakeIdleTimeout:           time.Minute, // who is silent is given up before that, see watchSilence
		MaxIdleTimeout:                 idleTimeout,
		InitialPacketSize:              udp.FirstPacket,
		InitialStreamReceiveWindow:     1 << 20,
		MaxStreamReceiveWindow:         maxStreamWindow,
		InitialConnectionReceiveWindow: 8 << 20,
		MaxConnectionReceiveWindow:     maxConnWindow,
		MaxIncomingStreams:             -1,
		MaxIncomingUniStreams:          -1,
	}
}

// hello opens the control stream and introduces the client. The subscription goes with that, which saves a round trip.
func (c *Conn) hello(ctx context.Context, cfg *Config) error {
	qs, err := c.link.open(ctx)
	if err != nil {
		return err
	}
	qs.Prefer()
	c.control = &Stream{qs: qs, conn: c, Reader: frame.NewReader(heard{qs, &c.heard})}
	defer context.AfterFunc(ctx, c.control.Abort)()
	hello := &wire.Hello{
		ClientName: cfg.Name, ClientVersion: cfg.Version,
		MinVersion: protocol.MinVersion, MaxVersion: protocol.MaxVersion, Features: protocol.Features(), Token: cfg.Token,
	}
	first := wire.AppendFrame(wire.AppendFrame(nil, protocol.KindHello, hello), protocol.KindMetadataSubscribe, c.topics.Load())
	c.greeted = time.Now()
	unsent := c.control.Write(first)
	body, err := c.control.Expect(protocol.KindHelloOK) // a refusal tells more than that nobody read on
	if err = cmp.Or(err, unsent); err != nil {
		return c.reason(ctx, err)
	}
	if err := c.ok.Decode(body); err != nil {
		return err
	}
	if c.ok.Version < protocol.MinVersion || c.ok.Version > protocol.MaxVersion {
		return protocol.Errorf(protocol.CodeUnsupported, "broker chose version %d", c.ok.Version)
	}
	return nil
}

// reason prefers the context's end over what it caused, and what the broker said on closing over both.
func (c *Conn) reason(ctx context.Context, err error) error {
	var ae *quic.ApplicationError
	if cause := context.Cause(c.link.Context()); errors.As(cause, &ae) && ae.Remote {
		return translate(cause)
	}
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return err
}
