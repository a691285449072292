// Package proxyprotocol gives connections the client address that a trusted proxy has sent in a header of the PROXY
// protocol, version 1 or 2.
//
// A trusted peer must send a header. If it were optional, a client behind a proxy that sends none could choose its own
// address. Other peers are served as they are, so a header from them is only a malformed request.
//
// The library parses the headers, but its listener is not used. That one reads the header in RemoteAddr, which the accepting
// goroutines call, so one silent peer would hold up all others.
package proxyprotocol

import (
	"bufio"
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/pires/go-proxyproto"
	"golang.org/x/time/rate"

	"github.com/trunkline/trunkline/internal/budget"
)

const (
	headerTimeout = 5 * time.Second
	logInterval   = 10 * time.Second

	maxV1Bytes   = 107
	fixedV2Bytes = 16 // they end with the length of the rest
)

// Config says whose headers count.
type Config struct {
	Trusted []netip.Prefix
	// Slots bounds the connections that wait for their header. They count as pending connections of the proxy, so the
	// oldest give way when there is no room.
	Slots budget.Demand
	Log   *slog.Logger
}

// Wrap returns a listener whose connections are past their header. It returns l if no peer is trusted.
func (c Config) Wrap(l net.Listener) net.Listener {
	if len(c.Trusted) == 0 {
		return l
	}
	w := &listener{Listener: l, cfg: c, wanted: make(chan struct{}), ready: make(chan accepted)}
	w.logLimit.Interval = logInterval
	w.ctx, w.cancel = context.WithCancel(context.Background())
	w.running.Go(w.run)
	return w
}

type listener struct {
	net.Listener
	cfg      Config
	wanted   chan struct{} // asks for one more socket, so that a crowd waits in the kernel's backlog while nobody accepts
	ready    chan accepted
	logLimit rate.Sometimes

	ctx     context.Context // ends with Close
	cancel  context.CancelFunc
	running sync.WaitGroup
}

type accepted struct {
	conn  net.Conn
	lease *budget.Lease
	err   error
}

// take frees the slot, which the caller of Accept acquires again for the client's own address.
func (a accepted) take() (net.Conn, error) {
	a.lease.Release()
	return a.conn, a.err
}

func (l *listener) Accept() (net.Conn, error) {
	for {
		select {
		case a := <-l.ready:
			return a.take()
		default:
		}
		select {
		case a := <-l.ready:
			return a.take()
		case l.wanted <- struct{}{}:
		case <-l.ctx.Done():
			return nil, net.ErrClosed
		}
	}
}

func (l *listener) Close() error {
	defer l.running.Wait()
	l.cancel()
	return l.Listener.Close()
}

func (l *listener) run() {
	for {
		select {
		case <-l.wanted:
		case <-l.ctx.Done():
			return
		}
		if socket, err := l.Listener.Accept(); err != nil || !l.trusts(socket.RemoteAddr()) {
			l.deliver(accepted{conn: socket, err: err})
		} else if lease, err := l.cfg.Slots.AcquireSocket(l.ctx, socket); err == nil {
			l.running.Go(func() { l.awaitHeader(socket, lease) })
		}
	}
}

func (l *listener) trusts(peer net.Addr) bool {
	from, _ := netip.ParseAddrPort(peer.String()) // no prefix contains an invalid address
	return slices.ContainsFunc(l.cfg.Trusted, func(p netip.Prefix) bool { return p.Contains(from.Addr().Unmap().WithZone("")) })
}

func (l *listener) deliver(a accepted) {
	select {
	case l.ready <- a:
	case <-l.ctx.Done():
		if socket, err := a.take(); err == nil {
			socket.Close()
		}
	}
}

func (l *listener) awaitHeader(socket net.Conn, lease *budget.Lease) {
	keep := context.AfterFunc(l.ctx, func() { socket.Close() })
	socket.SetDeadline(time.Now().Add(headerTimeout))
	header, err := readHeader(socket)
	if keep(); err == nil {
		socket.SetDeadline(time.Time{})
		l.deliver(accepted{conn: withSource(socket, header), lease: lease})
		return
	}
	if probe := errors.Is(err, io.EOF) || errors.Is(err, syscall.ECONNRESET) || errors.Is(err, net.ErrClosed); !probe {
		l.logLimit.Do(func() {
			l.cfg.Log.Warn("a peer in proxy_protocol_from has sent no valid PROXY protocol header",
				"remote", socket.RemoteAddr(), "listen", l.Addr(), "error", err)
		})
	}
	socket.Close()
	lease.Release()
}

// readHeader reads not one byte more than the header, so that the connection needs no buffer afterwards.
func readHeader(r io.Reader) (_ *proxyproto.Header, err error) {
	header := make([]byte, 0, maxV1Bytes)
	read := func(n int) {
		if err == nil {
			header = append(header, make([]byte, n)...)
			_, err = io.ReadFull(r, header[len(header)-n:])
		}
	}
	switch read(len(proxyproto.SIGV1)); {
	case bytes.Equal(header, proxyproto.SIGV1):
		for err == nil && header[len(header)-1] != '\n' && len(header) < maxV1Bytes {
			read(1)
		}
	case err == nil && bytes.HasPrefix(proxyproto.SIGV2, header):
		read(fixedV2Bytes - len(header))
		read(int(min(binary.BigEndian.Uint16(header[fixedV2Bytes-2:]), proxyproto.MaxV2HeaderSize)))
	}
	if err != nil {
		return nil, err
	}
	return proxyproto.Read(bufio.NewReaderSize(bytes.NewReader(header), len(header)))
}

// withSource keeps the proxy's address for its own connections, such as health checks.
func withSource(socket net.Conn, header *proxyproto.Header) net.Conn {
	source, _, ok := header.TCPAddrs()
	if !ok || header.Command.IsLocal() {
		return socket
	}
	if tcp, ok := socket.(*net.TCPConn); ok {
		return &kernelConn{tcp, source}
	}
	return &conn{socket, source}
}

// kernelConn keeps socket options, half-closing and vectored writes within reach.
type kernelConn struct {
	*net.TCPConn
	source net.Addr
}

func (c *kernelConn) RemoteAddr() net.Addr { return c.source }

type conn struct {
	net.Conn
	source net.Addr
}

func (c *conn) RemoteAddr() net.Addr { return c.source }
