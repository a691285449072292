package mqtt

import (
	"cmp"
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"runtime/debug"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trunkline/trunkline/broker/internal/backend"
	"github.com/trunkline/trunkline/broker/internal/listener/mqtt/packet"
	"github.com/trunkline/trunkline/internal/budget"
	"github.com/trunkline/trunkline/protocol"
)

// conn is one client connection.
type conn struct {
	server *Server
	port   *Port
	socket *progressConn // closing it never blocks
	remote net.Addr
	lease  *budget.Lease
	chain  atomic.Pointer[[]*x509.Certificate] // the client's verified certificates; nil if it has none

	ctx    context.Context // ends when no further packet may be handled
	cancel context.CancelFunc

	// The login sets the following fields before anything is sent.
	stream    io.ReadWriter  // of packets; nil until the handshakes are over
	version   packet.Version // 0 until it is known
	id        []byte
	principal *backend.Principal
	keepAlive time.Duration // the longest silence; 0 means no limit
	maxPacket int           // that the client accepts
	explain   bool          // acknowledgements may have a reason string
	bridge    bool          // the client is a broker, whose subscriptions imply No Local and Retain As Published

	// Only the reader uses the following fields.
	in         input
	aliases    [][]byte // topic names, by alias minus one
	aliasBytes int
	expiry     uint32 // of the session, in seconds
	dropWill   bool
	uncharged  int // bytes of the latest requests; see chargeSmall

	delivered deliveredAliases // only the writer uses it
	pongs     earlyPongs

	mu      sync.Mutex       // guards the following
	changed sync.Cond        // the answers were taken, the writer has ended, the handler has made room, or there is a cause
	session *backend.Session // nil until the client is connected; the reader, which sets it, needs no lock
	cause   error            // why the connection ends; nil until then
	leaving bool             // it gets no further deliveries; see Server.EvacuateSite
	reading bool             // the socket has deadlines
	answers []byte           // encoded packets for the writer
	writing bool             // the writer is running
	due     bool             // it must look for packets again
	muted   bool             // a publish is unanswered, so no later one may be acknowledged
	closed  bool             // nothing further is queued

	replaced bool // see Evict
	requests requestQueue
}

func newConn(s *Server, socket net.Conn, port *Port) *conn {
	c := &conn{server: s, port: port, remote: socket.RemoteAddr(), maxPacket: packet.MaxLength}
	c.socket = &progressConn{Conn: socket, c: c}
	c.changed.L = &c.mu
	c.ctx, c.cancel = context.WithCancel(context.Background())
	return c
}

// serve runs the connection until it ends.
func (c *conn) serve() {
	if err := c.guard(c.login); err != nil {
		c.finish(err)
		return
	}
	go func() { c.finish(c.guard(c.readPackets)) }() // this goroutine's stack has grown
}

// guard turns a panic of f into an error, which ends only this connection.
func (c *conn) guard(f func() error) (err error) {
	defer func() {
		if p := recover(); p != nil {
			c.server.cfg.Log.Error("panic while serving an MQTT client", "remote", c.remote, "panic", fmt.Sprint(p), "stack", string(debug.Stack()))
			err = failf(reasonPanic, "the broker failed on this connection")
		}
	}()
	return f()
}

// RemoteAddr implements [backend.Conn].
func (c *conn) RemoteAddr() net.Addr { return c.remote }

// Disconnect implements [backend.Conn].
func (c *conn) Disconnect(why *protocol.Error) {
	code := packet.NotAuthorised
	if why.Message == backend.ClosedByAdministrator {
		code = packet.AdministrativeAction
	}
	c.stop(&packet.Error{Code: code, Text: why.Message})
}

// RightsChanged implements [backend.Conn]. The session checks the rights for each message.
func (c *conn) RightsChanged() {}

// Evict implements [backend.SessionConn].
//
// A client that disconnects and connects again can overtake its own last packets. After a takeover the reader therefore
// goes on until the connection is quiet, so that those messages are not lost, and a DISCONNECT still discards the will.
func (c *conn) Evict(why error) {
	c.mu.Lock()
	c.replaced = c.replaced || c.cause == nil && errors.Is(why, backend.ErrSessionTakenOver)
	c.mu.Unlock()
	c.dismiss(interruption(why))
}

// interrupt makes the reader stop reading. Only the first cause counts.
func (c *conn) interrupt(cause error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.cause != nil {
		return
	}
	if c.cause = cause; c.reading && c.replaced {
		_ = c.socket.SetReadDeadline(time.Now().Add(quietTime))
	} else if c.reading {
		_ = c.socket.SetReadDeadline(time.Unix(1, 0))
	}
	c.changed.Broadcast()
}

// stop ends the connection at once. It does not block.
func (c *conn) stop(cause error) {
	c.interrupt(cause)
	c.cancel()
}

// dismiss is stop, but leaves a moment for the packets that have been read.
func (c *conn) dismiss(cause error) {
	if c.interrupt(cause); c.ctx.Err() == nil {
		time.AfterFunc(closeGrace, c.cancel)
	}
}

// finish ends the connection after the last packet has been read. If the cluster is quick, the client gets its
// remaining acknowledgements, and its session is saved before it can connect elsewhere.
func (c *conn) finish(cause error) {
	defer c.server.remove(c)
	c.in.release()
	hungUp := make(chan struct{})
	hangUp := sync.OnceFunc(func() {
		go func() { c.hangUp(); close(hungUp) }()
	})
	if c.session != nil {
		c.finishRequests(cause, hangUp)
	}
	c.stop(cause)
	defer time.AfterFunc(closeGrace, hangUp).Stop()
	if c.session != nil {
		c.session.Ending(c.ending())
		c.session.Close(!c.dropWill, c.expiry)
	}
	if c.principal != nil {
		c.principal.Close()
	}
	c.report()
	hangUp()
	<-hungUp
}

// hangUp tells the client why the connection ends, if the protocol can, and closes the socket.
func (c *conn) hangUp() {
	defer c.socket.Close()
	if c.stream == nil {
		return
	}
	abort := time.AfterFunc(lingerTimeout, func() { c.socket.Close() })
	defer abort.Stop()
	c.mu.Lock()
	if why, ok := errors.AsType[*packet.Error](c.cause); ok {
		c.queueFarewell(why)
	}
	for c.closed = true; c.writing; {
		c.changed.Wait()
	}
	c.mu.Unlock()
	c.linger()
}

// queueFarewell queues the last packet; mu is held.
func (c *conn) queueFarewell(why *packet.Error) {
	p := packet.Packet{Type: packet.Disconnect, Code: why.Code, Properties: reasonString(why.Text)}
	if c.session == nil {
		p.Type = packet.ConnAck
		if !p.Code.Fits(p.Type, c.version) && (p.Code == packet.ServerShuttingDown || p.Code == packet.ServerBusy || p.Code == packet.QuotaExceeded) {
			p.Code = packet.ServerUnavailable
		}
	}
	if why.Code == packet.ServerShuttingDown && !errors.Is(why, errSwitchover) {
		c.referElsewhere(&p)
	}
	if !p.Code.Fits(p.Type, c.version) {
		p.Code = packet.UnspecifiedError
	}
	if c.version != 0 && p.Code.Fits(p.Type, c.version) {
		c.queue(&p)
	}
}

// linger waits for the client to close its side. A socket that is closed with unread bytes is reset, and the client may
// then lose the last packets.
func (c *conn) linger() {
	_ = c.socket.SetDeadline(time.Time{})
	switch stream := c.stream.(type) {
	case *webSocket:
		stream.close()
	case interface{ CloseWrite() error }:
		if stream.CloseWrite() == nil {
			_, _ = io.Copy(io.Discard, c.socket)
		}
	}
}

// ending returns the reason for the disconnection event, and the grace period of the will.
func (c *conn) ending() (reason string, graceSeconds uint32) {
	if errors.Is(c.cause, errDrained) || errors.Is(c.cause, errShuttingDown) || errors.Is(c.cause, errSwitchover) {
		graceSeconds = uint32(c.server.cfg.WillGrace / time.Second)
	}
	if reason, _ = c.reason(); c.dropWill { // the client's next connection may have overtaken its DISCONNECT
		reason = reasonClient
	}
	return reason, graceSeconds
}

// reason names the cause of the connection's end, and reports whether it deserves a warning.
func (c *conn) reason() (reason string, notable bool) {
	if c.lease.Err() != nil {
		return reasonLimit, true
	}
	reason = reasonNetwork
	if f, ok := errors.AsType[*failure](c.cause); ok {
		reason, notable = f.reason, f != errDisconnected
	} else if e, ok := errors.AsType[*packet.Error](c.cause); ok {
		reason = e.Code.String()
		notable = e.Code != packet.KeepAliveTimeout && e.Code != packet.SessionTakenOver && e.Code != packet.ServerShuttingDown
	}
	return reason, notable
}

// report logs and counts the end of the connection. Version 3.1.1 cannot tell a client why, so the log must.
func (c *conn) report() {
	reason, notable := c.reason()
	c.server.metrics.closed.WithLabelValues(reason).Inc()
	args := []any{"remote", c.remote, "client", string(c.id), "reason", reason, "error", cmp.Or(c.lease.Err(), c.cause)}
	if notable {
		c.server.warn("closed the connection of an MQTT client", args...)
	} else {
		c.server.cfg.Log.Debug("MQTT client disconnected", args...)
	}
}
