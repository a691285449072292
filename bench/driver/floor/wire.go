package floor

import (
	"bufio"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"io"
	"net"
	"slices"
)

// The first byte on a connection says who has opened it. Producers and leaders then send batches, and get the number of
// those that are acknowledged so far. A consumer gets all batches that the node has led.
const (
	roleProducer byte = iota
	roleLeader
	roleConsumer
)

const (
	// A batch begins with the length and the checksum of the rest, which is its topic and then its records.
	batchHeader = 8
	topicBytes  = 4
	// A record begins with its partition and the length of its payload.
	recordHeader = 8
	socketBuffer = 256 << 10
	// unsavedTopic has batches that are replicated and never saved, as the confirmation of a read is.
	unsavedTopic = 0
)

var (
	castagnoli = crc32.MakeTable(crc32.Castagnoli)
	order      = binary.LittleEndian
)

func beginBatch(dst []byte, topic uint32) []byte {
	return order.AppendUint32(append(dst, make([]byte, batchHeader)...), topic)
}

func sealBatch(b []byte) {
	order.PutUint32(b, uint32(len(b)-batchHeader))
	order.PutUint32(b[4:], crc32.Checksum(b[batchHeader:], castagnoli))
}

// readBatch reads a batch into the memory of buf, and verifies it.
func readBatch(r io.Reader, buf []byte) ([]byte, error) {
	buf = slices.Grow(buf[:0], batchHeader)[:batchHeader]
	if _, err := io.ReadFull(r, buf); err != nil {
		return nil, err
	}
	size := int(order.Uint32(buf))
	buf = slices.Grow(buf, size)[:batchHeader+size]
	if _, err := io.ReadFull(r, buf[batchHeader:]); err != nil {
		return nil, err
	}
	if crc32.Checksum(buf[batchHeader:], castagnoli) != order.Uint32(buf[4:]) {
		return nil, errors.New("a batch has a wrong checksum")
	}
	return buf, nil
}

// socket lies below TLS, so that one system call serves many of its records.
type socket struct {
	net.Conn
	in  *bufio.Reader
	out *bufio.Writer // nil during the handshake
}

func (s *socket) Read(b []byte) (int, error) { return s.in.Read(b) }

func (s *socket) Write(b []byte) (int, error) {
	if s.out == nil {
		return s.Conn.Write(b)
	}
	return s.out.Write(b)
}

// conn is an encrypted connection. One goroutine at a time may write, and what it writes is sent by flush.
type conn struct {
	*tls.Conn
	socket *socket
	count  [8]byte // the last one that was written
}

func handshake(ctx context.Context, c net.Conn, side func(net.Conn, *tls.Config) *tls.Conn, config *tls.Config) (*conn, error) {
	s := &socket{Conn: c, in: bufio.NewReaderSize(c, socketBuffer)}
	secure := side(s, config)
	if err := secure.HandshakeContext(ctx); err != nil {
		return nil, errors.Join(err, c.Close())
	}
	s.out = bufio.NewWriterSize(c, 2*socketBuffer)
	return &conn{Conn: secure, socket: s}, nil
}

func dial(ctx context.Context, addr string, config *tls.Config, role byte) (*conn, error) {
	plain, err := new(net.Dialer).DialContext(ctx, "tcp", addr)
	if err != nil {
		return nil, err
	}
	c, err := handshake(ctx, plain, tls.Client, config)
	if err != nil {
		return nil, err
	}
	return c, c.send([]byte{role})
}

func (c *conn) flush() error { return c.socket.out.Flush() }

func (c *conn) send(b []byte) error {
	_, err := c.Write(b)
	return errors.Join(err, c.flush())
}

// acknowledge reports how many batches of the connection are done. Its reader notices if the connection has failed.
func (c *conn) acknowledge(batches uint64) {
	order.PutUint64(c.count[:], batches)
	_ = c.send(c.count[:])
}

// eachAcknowledgement calls f with each count that arrives, and returns when the connection ends.
func (c *conn) eachAcknowledgement(f func(batches uint64)) error {
	for b := make([]byte, len(c.count)); ; {
		if _, err := io.ReadFull(c, b); err != nil {
			return err
		}
		f(order.Uint64(b))
	}
}

// Close sends no alert, so that it can interrupt a write.
func (c *conn) Close() error { return c.socket.Close() }

// loadTLS returns the settings of both sides, given the file of [nodes.WriteCertificate].
func loadTLS(file string) (*tls.Config, error) {
	pair, err := tls.LoadX509KeyPair(file, file)
	if err != nil {
		return nil, err
	}
	roots := x509.NewCertPool()
	roots.AddCert(pair.Leaf)
	return &tls.Config{
		Certificates: []tls.Certificate{pair}, RootCAs: roots, ServerName: "127.0.0.1", MinVersion: tls.VersionTLS13,
		DynamicRecordSizingDisabled: true,
	}, nil
}
