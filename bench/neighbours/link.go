package neighbours

import (
	"context"
	"net"
	"time"

	"github.com/trunkline/trunkline/internal/sockets"
	"github.com/trunkline/trunkline/internal/wait"
)

// link impairs the TCP connections of one client. Unlike a proxy, it also covers the addresses that brokers advertise.
// The zero value changes nothing.
type link struct {
	sockets.Kernel
	uploadRate int // bytes per second
	readLimit  int // a connection stops reading after this many bytes
}

func (l link) DialContext(ctx context.Context, network, addr string) (net.Conn, error) {
	conn, err := l.Kernel.DialContext(ctx, network, addr)
	if err != nil || l == (link{}) {
		return conn, err
	}
	c := &impairedConn{Conn: conn, link: l}
	c.open, c.cancel = context.WithCancel(context.Background())
	return c, nil
}

type impairedConn struct {
	net.Conn
	link   link
	read   int
	open   context.Context
	cancel context.CancelFunc
}

func (c *impairedConn) Read(b []byte) (int, error) {
	if limit := c.link.readLimit; limit > 0 && c.read >= limit {
		<-c.open.Done()
		return 0, net.ErrClosed
	}
	n, err := c.Conn.Read(b)
	c.read += n
	return n, err
}

func (c *impairedConn) Write(b []byte) (written int, err error) {
	rate := c.link.uploadRate
	if rate == 0 {
		return c.Conn.Write(b)
	}
	for written < len(b) && err == nil {
		n := min(len(b)-written, rate/10)
		wait.For(c.open, time.Duration(n)*time.Second/time.Duration(rate))
		n, err = c.Conn.Write(b[written : written+n])
		written += n
	}
	return written, err
}

func (c *impairedConn) Close() error {
	c.cancel()
	return c.Conn.Close()
}
