package transport

import (
	"context"
	"crypto/x509"
	"net"

	"github.com/quic-go/quic-go"

	"github.com/trunkline/trunkline/internal/budget"
)

// StreamConn is a connection of a protocol that was made for TCP, and uses only the first stream that the peer opens.
type StreamConn struct {
	*quic.Stream // nil until Open has succeeded
	conn         conn
}

var _ net.Conn = (*StreamConn)(nil)

// AcceptStreamConn is Accept for such a protocol.
func (l *Listener) AcceptStreamConn(ctx context.Context) (*StreamConn, error) {
	c, err := l.Accept(ctx)
	if err != nil {
		return nil, err
	}
	return &StreamConn{conn: *c.(*conn)}, nil
}

// Refuse refuses new clients, and closes the connections that have not been accepted. The others stay open.
func (l *Listener) Refuse() {
	_ = l.early.Close()
	go func() { // until the handshakes are over, which Close ends at the latest
		for c := range l.ready {
			_ = c.Close(0, "")
		}
	}()
}

// Open waits for the stream. Until it has succeeded, the connection cannot be read or written, and has no deadlines.
func (c *StreamConn) Open(ctx context.Context) (err error) {
	c.Stream, err = c.conn.quic.AcceptStream(ctx)
	return err
}

// Certificates is [Conn.Certificates].
func (c *StreamConn) Certificates() []*x509.Certificate { return c.conn.Certificates() }

// Lease is [LeaseOf].
func (c *StreamConn) Lease() *budget.Lease { return LeaseOf(&c.conn) }

// LocalAddr implements [net.Conn].
func (c *StreamConn) LocalAddr() net.Addr { return c.conn.quic.LocalAddr() }

// RemoteAddr implements [net.Conn].
func (c *StreamConn) RemoteAddr() net.Addr { return c.conn.RemoteAddr() }

// CloseWrite sends what was written, and then the end of the stream.
func (c *StreamConn) CloseWrite() error { return c.Stream.Close() }

// Close ends the connection. Unlike with TCP, what the peer has not received yet is lost.
func (c *StreamConn) Close() error { return c.conn.Close(0, "") }
