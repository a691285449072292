package mqtt

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/x509"
	"errors"
	"io"
	"math"
	"time"

	"github.com/trunkline/trunkline/broker/internal/backend"
	"github.com/trunkline/trunkline/broker/internal/listener/accept"
	"github.com/trunkline/trunkline/broker/internal/listener/mqtt/packet"
	"github.com/trunkline/trunkline/broker/internal/transport"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
)

// assignedIDBytes is the longest client ID that every server must accept.
const assignedIDBytes = 23

// login takes a new connection up to its CONNACK.
func (c *conn) login() error {
	if err := c.handshake(); err != nil {
		return err
	}
	p, err := c.readConnect()
	if err != nil {
		return err
	}
	options, announced, err := c.negotiate(p)
	if err != nil {
		return err
	}
	session, err := c.open([]byte(protocol.LoginToken(string(p.Login.UserName), string(p.Login.Password))), options)
	if err != nil {
		wait.For(c.ctx, failedLoginDelay)
		return loginRefusal(err, p.Login.Password != nil)
	}
	if n := session.PublishWindow(); n > 0 {
		announced = append(announced, packet.Property{ID: packet.ReceiveMaximum, Number: n})
	}
	c.mu.Lock()
	c.session = session
	c.mu.Unlock()
	if err := c.send(&packet.Packet{Type: packet.ConnAck, SessionPresent: session.Present(), Properties: announced}); err != nil {
		return err
	}
	session.Start()
	return nil
}

// handshake starts the layers between the socket and the packets.
func (c *conn) handshake() error {
	secure := c.port.TLS
	if quic, ok := c.socket.Conn.(*transport.StreamConn); ok {
		ctx, cancel := context.WithTimeout(c.ctx, loginTimeout)
		defer cancel()
		if err := quic.Open(ctx); err != nil {
			return c.readFailure(err)
		}
		c.remember(quic.Certificates())
	}
	if err := c.awaitInput(); err != nil {
		return err
	}
	c.socket.limitUnsent()
	var stream io.ReadWriter = c.socket
	if secure != nil && c.port.Transport != QUIC {
		encrypted, chain, err := accept.Handshake(c.ctx, c.socket, secure, c.server.cfg.OnBadCertificate)
		if accept.Abandoned(err) {
			return err
		} else if err != nil {
			return &failure{reasonTLS, err}
		}
		stream = encrypted
		c.remember(chain) // before the check, so that a concurrent Recheck cannot miss it
	}
	if c.port.Transport != WebSocket {
		c.stream = stream
		return c.checkCertificate()
	}
	ws, err := c.upgrade(stream, secure != nil)
	if err != nil {
		return err
	}
	c.stream = ws
	return c.checkCertificate()
}

func (c *conn) remember(chain []*x509.Certificate) {
	if len(chain) > 0 {
		c.chain.Store(&chain)
	}
}

// checkCertificate returns an error if the client's certificate is refused now.
func (c *conn) checkCertificate() error {
	chain, cfg := c.chain.Load(), &c.server.cfg
	if chain == nil || c.port.Transport == QUIC {
		return nil
	}
	if err := c.port.CheckClient(*chain); err != nil {
		cfg.OnBadCertificate(c.remote, err)
		return packet.Errorf(packet.NotAuthorised, "%v", err)
	}
	return nil
}

// readConnect reads the first packet. It learns the version first, because a refusal must be in that version.
func (c *conn) readConnect() (*packet.Packet, error) {
	h, err := c.readHeader()
	switch {
	case bytes.HasPrefix(c.in.unread, []byte{accept.TLSHandshakeRecord}):
		return nil, failf(reasonTLS, "the client speaks TLS, but this port has none")
	case bytes.HasPrefix(c.in.unread, []byte("GET ")):
		return nil, failf(reasonWebSocket, "the client speaks HTTP, but this is not the port for WebSocket")
	case err != nil:
		return nil, err
	case h.Type != packet.Connect:
		return nil, packet.Errorf(packet.ProtocolError, "the first packet is %s instead of CONNECT", h.Type)
	}
	known := h.Size + min(h.Length, packet.VersionBytes)
	if err := c.fill(known); err != nil {
		return nil, err
	}
	if c.version, err = packet.ParseVersion(c.in.unread[h.Size:known]); err != nil {
		if e, _ := errors.AsType[*packet.Error](err); e.Code == packet.UnsupportedVersion {
			c.version = packet.V311 // whose refusal clients of all versions understand
		}
		return nil, err
	}
	if h.Size+h.Length > maxLoginBytes {
		return nil, packet.Errorf(packet.PacketTooLarge, "CONNECT has %d bytes, at most %d are allowed", h.Size+h.Length, maxLoginBytes)
	}
	p := new(packet.Packet)
	return p, c.readPacket(h, p, nil)
}

// negotiate applies the settings of a CONNECT. It returns the session to open, and the properties of the CONNACK.
func (c *conn) negotiate(p *packet.Packet) (o backend.SessionOptions, announced packet.Properties, err error) {
	s, l, asked := c.server, p.Login, p.Properties
	c.keepAlive = time.Duration(l.KeepAlive) * time.Second * 3 / 2
	c.bridge = l.Bridge
	c.maxPacket = int(min(asked.Number(packet.MaximumPacketSize, packet.MaxLength), packet.MaxLength))
	c.explain = c.version == packet.V5 && asked.Number(packet.RequestProblemInfo, 1) == 1
	c.delivered.limit = int(min(asked.Number(packet.TopicAliasMaximum, 0), maxAliases))
	announced = packet.Properties{
		{ID: packet.MaximumPacketSize, Number: uint32(s.announcedPacketBytes())},
		{ID: packet.TopicAliasMaximum, Number: maxAliases},
	}
	switch {
	case len(l.ClientID) > backend.MaxSessionIDBytes:
		return o, nil, packet.Errorf(packet.ClientIDInvalid, "a client ID has at most %d bytes", backend.MaxSessionIDBytes)
	case len(l.ClientID) > 0:
		c.id = bytes.Clone(l.ClientID)
	case c.version == packet.V31:
		return o, nil, packet.Errorf(packet.ClientIDInvalid, "MQTT 3.1 needs a client ID")
	case c.version == packet.V311 && !l.Clean:
		return o, nil, packet.Errorf(packet.ClientIDInvalid, "a persistent session needs a client ID")
	default:
		c.id = []byte(rand.Text()[:assignedIDBytes])
		announced = append(announced, packet.Property{ID: packet.AssignedClientID, Data: c.id})
	}
	if asked.Find(packet.AuthenticationMethod) != nil {
		return o, nil, packet.Errorf(packet.BadAuthenticationMethod, "no authentication method is supported: send a password or a token")
	}
	if c.expiry = asked.Number(packet.SessionExpiry, 0); c.expiry > s.maxExpiry || c.version != packet.V5 && !l.Clean {
		c.expiry = s.maxExpiry
		announced = append(announced, packet.Property{ID: packet.SessionExpiry, Number: c.expiry})
	}
	o = backend.SessionOptions{
		ID: string(c.id), Clean: l.Clean, ExpirySeconds: c.expiry, Window: int(asked.Number(packet.ReceiveMaximum, math.MaxUint16)),
		Address: c.remote.String(),
	}
	if w := l.Will; w != nil {
		o.Will = &backend.Will{DelaySeconds: w.Properties.Number(packet.WillDelay, 0), ExpirySeconds: w.Properties.Number(packet.MessageExpiry, 0)}
		o.Will.Topic, o.Will.Record = c.record(&w.Message, w.Properties)
	}
	return o, announced, nil
}

// open authenticates the client and opens its session.
func (c *conn) open(token []byte, o backend.SessionOptions) (_ *backend.Session, err error) {
	ctx, cancel := context.WithTimeout(c.ctx, requestTimeout)
	defer cancel()
	shown := backend.Credentials{ClientName: o.ID, Token: token, Lease: c.lease, SessionID: o.ID}
	shown.Listener = c.port.Listener
	if chain := c.chain.Load(); chain != nil {
		shown.Certificates = *chain
	}
	if c.principal, err = c.server.cfg.Authenticate(ctx, c, shown); err != nil {
		return nil, err
	}
	if registry := c.server.cfg.Registry; registry != nil { // first, so that subscribers find what this client publishes
		if err := registry.Register(ctx); err != nil {
			return nil, err
		}
	}
	return c.principal.OpenSession(ctx, o, c)
}

// loginRefusal translates an error of open.
func loginRefusal(err error, hasPassword bool) *packet.Error {
	why := interruption(err)
	switch code := backend.AsError(err).Code; {
	case code == protocol.CodeUnauthorized && hasPassword:
		why.Code = packet.BadCredentials
	case code == protocol.CodeUnauthorized:
		why.Code = packet.NotAuthorised
	case code == protocol.CodeTooManyConns:
		why.Code = packet.QuotaExceeded
	case code == protocol.CodeRecordTooLarge:
		why.Code = packet.PacketTooLarge
	case why.Code == packet.ServerBusy, why.Code == packet.SessionTakenOver, why.Code == packet.ImplementationError:
		why.Code = packet.ServerUnavailable
	}
	return why
}
