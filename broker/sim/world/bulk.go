package world

import (
	"context"
	"net"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/trunkline/trunkline/broker/sim/model"
	"github.com/trunkline/trunkline/internal/sockets"
)

// tcpFirewall holds how the TCP connections of native clients are blocked, or nil while they work.
type tcpFirewall = atomic.Pointer[string]

// blockTCP resets or silences the TCP connections of native clients, and lets QUIC pass. The history has a fault for that
// only if a client may depend on TCP. Otherwise the model requires that nobody notices.
func (c *call) blockTCP() error {
	if c.config.Has("tcp") || len(c.rogues()) > 0 {
		return errNothingToDo
	}
	return c.exclusively("block-tcp", func() error {
		c.tcpBlocked.Store(new(c.Text("how")))
		defer c.tcpBlocked.Store(nil)
		end := c.now() + c.Duration("for")
		for c.now() < end && locked(c.world, func() bool { return c.history.Calm(model.Span{To: c.now()}) }) {
			time.Sleep(100 * time.Millisecond)
		}
		if c.now() < end { // Any other fault can make a client fall back to TCP.
			defer c.end(c.begin(model.Event{Kind: model.Fault}), 0)
			time.Sleep(end - c.now())
		}
		return nil
	})
}

// firewalledNetwork applies a tcpFirewall.
type firewalledNetwork struct {
	sockets.Network
	blocked *tcpFirewall
}

func (n firewalledNetwork) DialContext(ctx context.Context, network, addr string) (net.Conn, error) {
	if how := n.blocked.Load(); network == "tcp" && how != nil && *how == "reset" {
		return nil, syscall.ECONNREFUSED
	}
	conn, err := n.Network.DialContext(ctx, network, addr)
	if err != nil || network != "tcp" {
		return conn, err
	}
	return &firewalledConn{Conn: conn, blocked: n.blocked}, nil
}

// firewalledConn loses only what the broker sends, so the broker has batches whose answers never arrive.
type firewalledConn struct {
	net.Conn
	blocked *tcpFirewall
}

func (c *firewalledConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	how := c.blocked.Load()
	if how == nil {
		return n, err
	}
	for err == nil && *how == "drop" && c.blocked.Load() != nil {
		_, err = c.Conn.Read(b)
	}
	return 0, syscall.ECONNRESET
}
