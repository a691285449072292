package native

import (
	"bytes"
	"context"
	"crypto/x509"
	"io"
	"math/rand/v2"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/trunkline/trunkline/broker/internal/backend/backendtest"
	"github.com/trunkline/trunkline/internal/testsize"

	"github.com/prometheus/client_golang/prometheus/testutil"
	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/transport"
	"github.com/trunkline/trunkline/internal/engine/consume/consumetest"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/frame"
	"github.com/trunkline/trunkline/protocol/wire"
)

// memStream is a stream whose client wrote everything beforehand.
type memStream struct {
	in       *bytes.Reader
	stays    <-chan struct{} // if not nil, the client does not end the stream before
	released func()
	closed   func() // the broker ended its side; may be nil
	answered func() // the broker wrote; may be nil
	ctx      context.Context
	cancel   context.CancelFunc

	mu  sync.Mutex
	out bytes.Buffer
	cut chan struct{} // closed when reads must fail
}

func newMemStream(b []byte, stays <-chan struct{}, released func()) *memStream {
	s := &memStream{in: bytes.NewReader(b), stays: stays, released: released, cut: make(chan struct{})}
	s.ctx, s.cancel = context.WithCancel(context.Background())
	return s
}

func (s *memStream) Read(p []byte) (int, error) {
	select {
	case <-s.cut:
		return 0, context.DeadlineExceeded
	default:
	}
	n, err := s.in.Read(p)
	if err == io.EOF && s.stays != nil {
		select {
		case <-s.stays:
		case <-s.cut:
			return 0, context.DeadlineExceeded
		}
	}
	return n, err
}

func (s *memStream) Write(p []byte) (int, error) {
	if s.answered != nil {
		s.answered()
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.out.Write(p)
}

func (s *memStream) SetReadDeadline(t time.Time) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if t.Equal(longAgo) {
		select {
		case <-s.cut:
		default:
			close(s.cut)
		}
	}
	return nil
}

func (s *memStream) StopReading(protocol.Code)        {}
func (s *memStream) Reset(protocol.Code)              { s.cancel() }
func (s *memStream) Release()                         { s.released() }
func (s *memStream) SetWriteDeadline(time.Time) error { return nil }
func (s *memStream) Prefer()                          {}
func (s *memStream) Context() context.Context         { return s.ctx }

func (s *memStream) Close() error {
	s.cancel()
	if s.closed != nil {
		s.closed()
	}
	return nil
}

// memConn is a connection whose client opens all its streams as soon as its hello was answered.
type memConn struct {
	streams  chan transport.Stream
	greeted  atomic.Bool // the first stream was accepted
	answered chan struct{}
	ctx      context.Context
	end      context.CancelFunc
}

func (c *memConn) AcceptStream(ctx context.Context) (transport.Stream, error) {
	if c.greeted.Swap(true) {
		select {
		case <-c.answered:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
	select {
	case s := <-c.streams:
		return s, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

func (c *memConn) Context() context.Context          { return c.ctx }
func (c *memConn) RemoteAddr() net.Addr              { return &net.UDPAddr{} }
func (c *memConn) Authenticated()                    {}
func (c *memConn) Received() uint64                  { return 0 }
func (c *memConn) Certificates() []*x509.Certificate { return nil }
func (c *memConn) Close(protocol.Code, string) error { c.end(); return nil }

// play serves one connection whose client sends control after its hello and each of others on a stream.
func play(srv *Server, control []byte, others ...[]byte) {
	c := &memConn{streams: make(chan transport.Stream, 1+len(others)), answered: make(chan struct{})}
	c.ctx, c.end = context.WithCancel(context.Background())
	var open sync.WaitGroup
	open.Add(len(others))
	all := make(chan struct{})
	go func() { open.Wait(); close(all) }()
	first := append(wire.AppendFrame(nil, protocol.KindHello, &hello), control...)
	ctl := newMemStream(first, all, func() {})
	ctl.closed = c.end // the client hangs up when it is told to go
	ctl.answered = sync.OnceFunc(func() { close(c.answered) })
	c.streams <- ctl
	for _, b := range others {
		c.streams <- newMemStream(b, nil, sync.OnceFunc(open.Done))
	}
	unlink := context.AfterFunc(c.ctx, func() { // streams that were not accepted before the end
		for {
			select {
			case s := <-c.streams:
				s.Release()
			default:
				return
			}
		}
	})
	defer unlink()
	newConn(srv, c).serve()
	c.end()
}

// hostileServer has partitions that answer and nothing that waits for long.
func hostileServer(t *testing.T) *Server {
	cluster := backendtest.NewCluster(t)
	cluster.Partitions[tp0].Fill(2, 2, 10)
	srv, _ := config{Config: cluster.Config(), Limits: Limits{RequestTimeout: time.Second}}.start(t)
	return srv
}

// honest is what a client that keeps the rules sends, one stream each.
func honest() [][]byte {
	produce := wire.AppendFrame(nil, protocol.KindProduceOpen, &wire.ProduceOpen{Topic: 1, Producer: 7})
	for i := range 3 {
		produce = frame.Append(produce, protocol.KindProduce, consumetest.MakeBatch(7, protocol.Sequence(i), 1, 20))
	}
	consume := wire.AppendFrame(nil, protocol.KindConsumeOpen, &wire.ConsumeOpen{
		Topic: 1, Subscription: "s", Consumer: "c", CreditBytes: 1000, GraceMillis: 10,
	})
	consume = wire.AppendFrame(consume, protocol.KindCredit, &wire.Credit{Bytes: 1})
	consume = wire.AppendFrame(consume, protocol.KindAck, &wire.Ack{Activation: 1, Offset: 1})
	consume = wire.AppendFrame(consume, protocol.KindRelease, &wire.Release{Activation: 1})
	read := wire.AppendFrame(nil, protocol.KindConsumeOpen, &wire.ConsumeOpen{Topic: 1, StopAtEnd: true, CreditBytes: 1000})
	two := uint32(2)
	out := [][]byte{produce, consume, read}
	for _, r := range []wire.Request{
		{InitProducer: &wire.InitProducer{Name: "p"}}, {CreateTopic: &wire.CreateTopic{Name: "t", Partitions: 1}},
		{DeleteTopic: &wire.DeleteTopic{Name: "t"}}, {AlterTopic: &wire.AlterTopic{Name: "t", Partitions: &two}},
		{Metadata: &wire.MetadataRequest{}}, {PartitionState: &wire.PartitionStateRequest{Topic: 1}},
		{ClusterStatus: &wire.ClusterStatusRequest{}}, {Subscriptions: &wire.SubscriptionsRequest{Topic: 1}},
		{SetBrokerState: &wire.SetBrokerState{Broker: 2, State: protocol.BrokerActive}}, {ListMoves: &wire.ListMoves{}},
		{ClusterPlan: &wire.ClusterPlanRequest{}},
	} {
		out = append(out, wire.AppendFrame(nil, protocol.KindRequest, &r))
	}
	return out
}

func honestControl() []byte {
	b := wire.AppendFrame(nil, protocol.KindPing, &wire.Ping{Payload: make([]byte, 32)})
	return wire.AppendFrame(b, protocol.KindMetadataSubscribe, &wire.MetadataSubscribe{})
}

// mutate damages b in one of the ways that matter: bits, lengths, kinds, cuts, repeats.
func mutate(rnd *rand.Rand, b []byte) []byte {
	b = bytes.Clone(b)
	for range 1 + rnd.IntN(4) {
		if len(b) == 0 {
			return b
		}
		at := rnd.IntN(len(b))
		switch rnd.IntN(6) {
		case 0:
			b[at] ^= 1 << rnd.IntN(8)
		case 1:
			b[at] = byte(rnd.UintN(256))
		case 2:
			b = b[:at]
		case 3:
			b = append(b, b[at:]...)
		case 4:
			b[min(at, 4)] = byte(rnd.UintN(130)) // a length or the kind of the first frame
		case 5:
			junk := make([]byte, rnd.IntN(16))
			for i := range junk {
				junk[i] = byte(rnd.UintN(256))
			}
			b = append(b[:at], append(junk, b[at:]...)...)
		}
	}
	return b
}

func TestHostileFrames(t *testing.T) {
	simulate(t, func(t *testing.T) {
		srv := hostileServer(t)
		rounds := testsize.Pick(40_000, 500)
		rnd := rand.New(rand.NewPCG(1, 2))
		good := honest()
		for range rounds {
			var streams [][]byte
			for range 1 + rnd.IntN(3) {
				streams = append(streams, mutate(rnd, good[rnd.IntN(len(good))]))
			}
			control := honestControl()
			if rnd.IntN(4) == 0 {
				control = mutate(rnd, control)
			}
			play(srv, control, streams...)
		}
		require.Zero(t, testutil.ToFloat64(srv.metrics.panics))
		require.Eventually(t, func() bool { return srv.cfg.Budgets().Publishes.Usage().Used == 0 }, patience, time.Millisecond)
		require.Zero(t, srv.Connections())
		play(srv, honestControl(), good...)
		require.NotZero(t, testutil.ToFloat64(srv.cfg.Published.Batches), "still serving")
	})
}

func FuzzStream(f *testing.F) {
	for _, b := range honest() {
		f.Add(honestControl(), b)
	}
	f.Fuzz(func(t *testing.T, control, stream []byte) {
		srv := hostileServer(t)
		play(srv, control, stream)
		if n := testutil.ToFloat64(srv.metrics.panics); n != 0 {
			t.Fatalf("%v panics", n)
		}
		require.Eventually(t, func() bool { return srv.cfg.Budgets().Publishes.Usage().Used == 0 }, patience, time.Millisecond)
	})
}
