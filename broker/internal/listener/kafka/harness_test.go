package kafka

import (
	"context"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"runtime"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"go.uber.org/goleak"

	"github.com/trunkline/trunkline/broker/internal/backend"
	"github.com/trunkline/trunkline/broker/internal/backend/backendtest"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// simulate runs test in simulated time. Then it empties every [sync.Pool], which takes two collections: pooled zstd
// coders contain channels, and it is a fatal error to use a channel outside the synctest bubble that made it.
func simulate(t *testing.T, test func(*testing.T)) {
	t.Helper()
	defer runtime.GC()
	defer runtime.GC()
	synctest.Test(t, test)
}

// worldAddr is the Kafka address of broker 1. No other address can be reached.
const worldAddr = "here:9092"

// world is a listener on broker 1 of [backendtest.Cluster]. Its connections are in memory, so it works both in real
// time and in [simulate].
type world struct {
	*backendtest.Cluster
	t        testing.TB
	backend  *backend.Backend
	server   *Server
	audit    backendtest.AuditLog
	listener *pipeListener
}

// config holds the settings of a world that tests change.
type config struct {
	backend.Config
	Kafka Config // newWorld sets its API
}

// newWorld serves topic 1, named "t", whose partitions 0 to 2 are here and whose partition 3 is led by broker 2. The
// function change may be nil.
func newWorld(t testing.TB, change func(*config)) *world {
	w := &world{Cluster: backendtest.NewCluster(t), t: t, listener: &pipeListener{conns: make(chan net.Conn), closed: make(chan struct{})}}
	cfg := config{Config: w.Config()}
	cfg.Audit, cfg.Kafka = w.audit.Record, Config{ClusterName: "test", Registerer: cfg.Registerer}
	if change != nil {
		change(&cfg)
	}
	w.backend = backendtest.Start(t, cfg.Config)
	cfg.Kafka.API = w.backend.API()
	w.server = Start([]Port{{Socket: w.listener}}, cfg.Kafka)
	t.Cleanup(w.server.Close)
	return w
}

// client returns a franz-go client that is closed when the test ends.
func (w *world) client(opts ...kgo.Opt) *kgo.Client {
	cl, err := kgo.NewClient(append([]kgo.Opt{kgo.SeedBrokers(worldAddr), kgo.Dialer(w.listener.dial)}, opts...)...)
	require.NoError(w.t, err)
	w.t.Cleanup(cl.Close)
	return cl
}

// rawConn sends requests exactly as they are given, in the version that each has.
type rawConn struct {
	net.Conn
	t              testing.TB
	sent, received int32
}

// dial opens a connection that is closed when the test ends.
func (w *world) dial() *rawConn {
	socket, err := w.listener.dial(context.Background(), "tcp", worldAddr)
	require.NoError(w.t, err)
	w.t.Cleanup(func() { socket.Close() })
	return &rawConn{Conn: socket, t: w.t}
}

// roundTrip sends a request and returns its response, as in roundTrip[*kmsg.MetadataResponse](c, req).
func roundTrip[Resp kmsg.Response](c *rawConn, req kmsg.Request) Resp {
	c.t.Helper()
	c.send(req)
	return c.receive(req).(Resp)
}

// send writes a request without waiting for its response.
func (c *rawConn) send(req kmsg.Request) {
	c.t.Helper()
	c.sent++
	_, err := c.Write(encodeRequest(req, c.sent))
	require.NoError(c.t, err)
}

func encodeRequest(req kmsg.Request, correlation int32) []byte {
	return kmsg.NewRequestFormatter(kmsg.FormatterClientID("raw")).AppendRequest(nil, req, correlation)
}

// receive reads the next response, which must be one to a request like req.
func (c *rawConn) receive(req kmsg.Request) kmsg.Response {
	c.t.Helper()
	body := c.readFrame()
	correlation := int32(binary.BigEndian.Uint32(body))
	require.Greater(c.t, correlation, c.received, "responses are out of order")
	c.received, body = correlation, body[4:]
	resp := req.ResponseKind()
	if resp.IsFlexible() && req.Key() != kmsg.ApiVersions.Int16() {
		body = body[1:]
	}
	require.NoError(c.t, resp.ReadFrom(body))
	return resp
}

func (c *rawConn) readFrame() []byte {
	c.t.Helper()
	var size uint32
	require.NoError(c.t, binary.Read(c, binary.BigEndian, &size))
	body := make([]byte, size)
	_, err := io.ReadFull(c, body)
	require.NoError(c.t, err)
	return body
}

// wantClosed waits until the broker closes the connection without sending anything more.
func (c *rawConn) wantClosed() {
	c.t.Helper()
	_, err := c.Read(make([]byte, 1))
	require.ErrorIs(c.t, err, io.EOF)
}

// pipeListener is a [net.Listener] in memory. A write blocks until the other side has read it.
type pipeListener struct {
	conns  chan net.Conn
	closed chan struct{}
	once   sync.Once
}

func (l *pipeListener) dial(_ context.Context, _, addr string) (net.Conn, error) {
	if addr == worldAddr {
		client, server := net.Pipe()
		select {
		case l.conns <- server:
			return client, nil
		case <-l.closed:
		}
	}
	return nil, &net.OpError{Op: "dial", Net: "tcp", Err: errors.New("connection refused")}
}

func (l *pipeListener) Accept() (net.Conn, error) {
	select {
	case c := <-l.conns:
		return c, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

func (l *pipeListener) Close() error { l.once.Do(func() { close(l.closed) }); return nil }
func (*pipeListener) Addr() net.Addr { return &net.TCPAddr{} }

func (w *world) memoryInUse() int {
	budgets := w.server.cfg.Budgets()
	return budgets.Requests.Usage().Used + budgets.Publishes.Usage().Used
}
