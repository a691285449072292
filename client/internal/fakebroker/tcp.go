package fakebroker

import (
	"cmp"
	"context"
	"crypto/tls"
	"io"
	"net"
	"sync"
	"time"

	"github.com/quic-go/quic-go"

	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/mux"
)

// netConn is a client's connection over either transport, with the methods of QUIC.
type netConn interface {
	accept(ctx context.Context) (netStream, error)
	CloseWithError(code quic.ApplicationErrorCode, reason string) error
	Context() context.Context
	RemoteAddr() net.Addr
}

// netStream is a stream of a netConn.
type netStream interface {
	io.ReadWriteCloser
	CancelRead(code quic.StreamErrorCode)
	CancelWrite(code quic.StreamErrorCode)
	Context() context.Context
}

type quicConn struct{ *quic.Conn }

func (c quicConn) accept(ctx context.Context) (netStream, error) { return c.AcceptStream(ctx) }

type tcpConn struct{ *mux.Session }

func (c tcpConn) accept(ctx context.Context) (netStream, error) {
	s, err := c.Accept(ctx)
	return tcpStream{s}, err
}

func (c tcpConn) CloseWithError(code quic.ApplicationErrorCode, reason string) error {
	c.Close(protocol.Code(code), reason)
	return nil
}

type tcpStream struct{ *mux.Stream }

func (s tcpStream) CancelRead(code quic.StreamErrorCode)  { s.StopReading(protocol.Code(code)) }
func (s tcpStream) CancelWrite(code quic.StreamErrorCode) { s.Reset(protocol.Code(code)) }

// BlockUDP makes all nodes lose every UDP packet, or ends that.
func (c *Cluster) BlockUDP(blocked bool) { c.udpBlocked.Store(blocked) }

// listenTCP serves TCP at the node's address until ctx ends.
func (n *node) listenTCP(ctx context.Context, wg *sync.WaitGroup) error {
	listen := net.Listen
	if n.c.cfg.Network != nil {
		listen = n.c.cfg.Network.Listen
	}
	ln, err := listen("tcp", n.addr)
	if err != nil {
		return err
	}
	context.AfterFunc(ctx, func() { _ = ln.Close() })
	wg.Go(func() {
		for {
			c, err := ln.Accept()
			if err != nil {
				return
			}
			wg.Go(func() { n.serveTCP(ctx, c) })
		}
	})
	return nil
}

func (n *node) serveTCP(ctx context.Context, c net.Conn) {
	defer func() { _ = c.Close() }()
	defer context.AfterFunc(ctx, func() { _ = c.Close() })()
	await := func() {
		for n.stopped.Load() && ctx.Err() == nil {
			wait.For(ctx, 10*time.Millisecond)
		}
	}
	secure := tls.Server(mux.NewSocket(tcpGate{c, await}), n.c.server)
	if secure.HandshakeContext(ctx) != nil {
		return
	}
	s := mux.Server(secure, mux.Config{MaxStreams: int(cmp.Or(n.c.cfg.MaxStreams, 100))})
	n.serve(ctx, tcpConn{s})
	s.Wait()
}

// tcpGate is a connection that stands still while the node is stopped.
type tcpGate struct {
	net.Conn
	await func()
}

func (g tcpGate) Read(b []byte) (int, error) {
	defer g.await()
	return g.Conn.Read(b)
}

func (g tcpGate) Write(b []byte) (int, error) {
	g.await()
	return g.Conn.Write(b)
}
