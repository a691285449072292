package raftnet

import (
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"time"

	"github.com/trunkline/trunkline/protocol"
)

const kindRelayName = "relay" // in metrics

// Relay connects to a broker for what package relay says on the connection, which is a stream of bytes from then on. The peer's
// Config.OnRelay gets the other end. Of two that one broker dials to another the older is closed. It ends when nothing has come for
// readTimeout, and with the peer. If the peer's release does not know this kind of connection, the error is a *Reject with RejectVersion.
func (n *Network) Relay(ctx context.Context, to protocol.BrokerID) (net.Conn, error) {
	p := n.peer(to)
	if p == nil {
		return nil, fmt.Errorf("%w: broker %d", ErrUnknownPeer, to)
	}
	if err := p.mayRelay(); err != nil {
		return nil, fmt.Errorf("raftnet: relay to broker %d: %w", to, err)
	}
	ctx, done := p.during(ctx)
	defer done()
	began := time.Now()
	d, err := n.dial(ctx, p.address(), p.id, kindRelay, 0)
	if err != nil {
		return nil, fmt.Errorf("raftnet: relay to broker %d: %w", to, err)
	}
	if !p.observeIncarnation(d.hello, true, began, false) {
		_ = d.conn.Close()
		return nil, fmt.Errorf("raftnet: relay to broker %d: %w", to, errStale)
	}
	// The kernel would retransmit for minutes after a close, and deliver writes that their clients have long given up.
	if tcp, ok := d.conn.(*trackedConn).raw.(*net.TCPConn); ok {
		_ = tcp.SetLinger(0) // fails only if the connection is closed
	}
	c := &relayConn{Conn: d.conn, sent: n.met.sent.WithLabelValues(label(to), kindRelayName), received: n.met.received.WithLabelValues(label(to), kindRelayName)}
	c.unlink = context.AfterFunc(p.ctx, func() { _ = d.conn.Close() })
	return c, nil
}

// relayed hands an accepted connection over until its end.
func (n *Network) relayed(raw net.Conn, conn *tls.Conn, p *peer) {
	n.cfg.OnRelay(p.id, &relayConn{
		Conn: &trackedConn{Conn: conn, n: n, raw: raw}, unlink: func() bool { return true },
		sent: n.met.sent.WithLabelValues(label(p.id), kindRelayName), received: n.met.received.WithLabelValues(label(p.id), kindRelayName),
	})
}

// adder is a counter of bytes.
type adder interface{ Add(float64) }

// relayConn counts what passes.
type relayConn struct {
	net.Conn
	sent, received adder
	unlink         func() bool // from the peer's end
}

// Read implements net.Conn.
func (c *relayConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	c.received.Add(float64(n))
	return n, err
}

// Write implements net.Conn.
func (c *relayConn) Write(b []byte) (int, error) {
	n, err := c.Conn.Write(b)
	c.sent.Add(float64(n))
	return n, err
}

// Close implements net.Conn.
func (c *relayConn) Close() error {
	c.unlink()
	return c.Conn.Close()
}
