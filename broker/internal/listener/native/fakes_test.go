package native

import (
	"context"
	"io"
	"net"
	"runtime"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trunkline/trunkline/broker/internal/backend/backendtest"
	"github.com/trunkline/trunkline/broker/internal/peer/relay"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/trunkline/trunkline/broker/internal/backend"
	"github.com/trunkline/trunkline/broker/internal/transport"
	"github.com/trunkline/trunkline/broker/internal/transport/transporttest"
	"github.com/trunkline/trunkline/internal/engine/consume/consumetest"
	"github.com/trunkline/trunkline/internal/simnet"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/frame"
	"github.com/trunkline/trunkline/protocol/wire"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

const patience = 10 * time.Second

// simulate runs test in simulated time. Then it empties every [sync.Pool], which takes two collections: pooled zstd
// coders contain channels, and it is a fatal error to use a channel outside the synctest bubble that made it.
func simulate(t *testing.T, test func(*testing.T)) {
	t.Helper()
	defer runtime.GC()
	defer runtime.GC()
	synctest.Test(t, test)
}

// world is a server with its backend and cluster.
type world struct {
	*backendtest.Cluster
	t       *testing.T
	backend *backend.Backend
	srv     *Server
	dial    func() *transporttest.Client
	hangUps atomic.Pointer[chan struct{}] // see holdHangUps
}

// config holds the settings of a world that tests change.
type config struct {
	backend.Config
	Limits Limits
	Relay  *relay.Relay
	Notice func() (backend.OverloadNotices, <-chan struct{}) // replaces the backend's
}

// start starts a server and its backend, and closes them when the test ends.
func (c config) start(t testing.TB) (*Server, *backend.Backend) {
	b := backendtest.Start(t, c.Config)
	api := b.API()
	if c.Notice != nil {
		api.Overload = c.Notice
	}
	srv, err := NewServer(Config{
		API: api, Metadata: b.MetadataView(), Relay: c.Relay, ClusterName: "test", Version: "v0", Limits: c.Limits, Registerer: c.Registerer,
	})
	require.NoError(t, err)
	t.Cleanup(srv.Close)
	return srv, b
}

var tp0, tp1 = protocol.TopicPartition{Topic: 1}, protocol.TopicPartition{Topic: 1, Partition: 1}

// newWorld serves topic 1, of which partitions 0 to 2 are here and 3 is elsewhere. It uses a simulated network, so
// the test must run in [simulate].
func newWorld(t *testing.T, change func(*config)) *world {
	return newWorldBehind(t, transport.Config{}, change)
}

// newWorldBehind is newWorld behind a listener with limits of its own; its certificates are the world's.
func newWorldBehind(t *testing.T, listen transport.Config, change func(*config)) *world {
	w := &world{Cluster: backendtest.NewCluster(t), t: t}
	cfg := config{Config: w.Config(), Limits: Limits{HeartbeatLost: time.Minute}}
	if change != nil {
		change(&cfg)
	}
	srv, b := cfg.start(t)
	w.srv, w.backend = srv, b
	server, client := transporttest.Certificates(t)
	var network simnet.Network
	socket := func() net.PacketConn {
		s, err := network.ListenPacket("udp", "127.0.0.1:0")
		require.NoError(t, err)
		return s
	}
	listen.TLS, listen.Socket = server, socket()
	l := transporttest.Listen(t, listen)
	served := make(chan struct{})
	go func() {
		defer close(served)
		require.NoError(t, srv.Serve(context.Background(), heldSource{l, &w.hangUps}))
	}()
	t.Cleanup(func() { srv.Close(); <-served })
	w.dial = func() *transporttest.Client { return transporttest.DialFrom(t, socket(), l.Addr(), client) }
	return w
}

// lane is one stream of a client.
type lane struct {
	t *testing.T
	*transporttest.Stream
	r *frame.Reader
}

func (w *world) lane(c *transporttest.Client) *lane {
	s := c.Open(w.t)
	require.NoError(w.t, s.SetDeadline(time.Now().Add(patience)))
	return &lane{w.t, s, frame.NewReader(s)}
}

// half ends the client's side. It fails if the broker has said already that it reads no more, which is no harm.
func (l *lane) half() { _ = l.Close() }

type message = backendtest.Message

func (l *lane) send(k protocol.Kind, m message) {
	l.t.Helper()
	_, err := l.Write(wire.AppendFrame(nil, k, m))
	require.NoError(l.t, err)
}

// want reads the next frame, which must be of kind k, into m.
func (l *lane) want(k protocol.Kind, m interface{ Decode([]byte) error }) {
	l.t.Helper()
	got, body, err := l.r.Next()
	require.NoError(l.t, err)
	if got == protocol.KindError && k != got {
		var e wire.Error
		require.NoError(l.t, e.Decode(body))
		require.Fail(l.t, "error frame", "%v", e.Err())
	}
	require.Equal(l.t, k, got)
	require.NoError(l.t, m.Decode(body))
}

// wantError reads an error frame with a code and then the end of the stream.
func (l *lane) wantError(code protocol.Code) *protocol.Error {
	l.t.Helper()
	var e wire.Error
	l.want(protocol.KindError, &e)
	require.Equal(l.t, code, e.Code, e.Message)
	l.wantEnd()
	return e.Err()
}

func (l *lane) wantEnd() {
	l.t.Helper()
	_, _, err := l.r.Next()
	require.ErrorIs(l.t, err, io.EOF)
}

var hello = wire.Hello{ClientName: "test", MinVersion: 1, MaxVersion: 1}

// connect dials and says hello.
func (w *world) connect() (*transporttest.Client, *lane) {
	c := w.dial()
	ctl := w.lane(c)
	ctl.send(protocol.KindHello, &hello)
	var ok wire.HelloOK
	ctl.want(protocol.KindHelloOK, &ok)
	require.EqualValues(w.t, 1, ok.Broker)
	return c, ctl
}

func (w *world) produce(c *transporttest.Client, tp protocol.TopicPartition, id protocol.ProducerID) *lane {
	w.t.Helper()
	l := w.lane(c)
	l.send(protocol.KindProduceOpen, &wire.ProduceOpen{Topic: tp.Topic, Partition: tp.Partition, Producer: id})
	var ok wire.ProduceOpenOK
	l.want(protocol.KindProduceOpenOK, &ok)
	return l
}

// batch sends count records of size bytes from sequence base on.
func (l *lane) batch(id protocol.ProducerID, base protocol.Sequence, count, size int) {
	l.t.Helper()
	_, err := l.Write(frame.Append(nil, protocol.KindProduce, consumetest.MakeBatch(id, base, count, size)))
	require.NoError(l.t, err)
}

func (l *lane) wantAck() wire.ProduceAck {
	l.t.Helper()
	var a wire.ProduceAck
	l.want(protocol.KindProduceAck, &a)
	return a
}

func (w *world) request(c *transporttest.Client, r *wire.Request) *wire.Response {
	w.t.Helper()
	l := w.lane(c)
	l.send(r.FrameKind(), r)
	l.half()
	var resp wire.Response
	l.want(protocol.KindResponse, &resp)
	l.wantEnd()
	return &resp
}

// letIn makes c a connection whose hello was accepted.
func letIn(t *testing.T, c *conn) *conn {
	require.NoError(t, c.authenticate(&hello))
	t.Cleanup(c.principal.Close)
	return c
}
