package native

import (
	"context"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/transport"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// holdHangUps keeps from clients that the broker has hung up, until release is called or the test ends. A hang-up discards what they have not
// read, and the broker waits only a moment for that.
func (w *world) holdHangUps() (release func()) {
	released := make(chan struct{})
	w.hangUps.Store(&released)
	release = sync.OnceFunc(func() { close(released) })
	w.t.Cleanup(release)
	return release
}

// heldSource gives connections whose hang-ups wait until a channel is closed. A lock would stop the simulated clock.
type heldSource struct {
	transport.Source
	hangUps *atomic.Pointer[chan struct{}]
}

func (s heldSource) Accept(ctx context.Context) (transport.Conn, error) {
	c, err := s.Source.Accept(ctx)
	if err != nil {
		return nil, err
	}
	return &heldConn{Conn: c, hangUps: s.hangUps}, nil
}

type heldConn struct {
	transport.Conn
	hangUps *atomic.Pointer[chan struct{}]
	closed  atomic.Bool
}

func (c *heldConn) AcceptStream(ctx context.Context) (transport.Stream, error) {
	s, err := c.Conn.AcceptStream(ctx)
	if err != nil {
		return nil, err
	}
	return heldStream{s, c}, nil
}

func (c *heldConn) Close(code protocol.Code, reason string) error {
	c.closed.Store(true)
	if released := c.hangUps.Load(); released != nil {
		<-*released
	}
	return c.Conn.Close(code, reason)
}

// heldStream takes nothing after the hang-up, held or not.
type heldStream struct {
	transport.Stream
	of *heldConn
}

func (s heldStream) Write(b []byte) (int, error) {
	if s.of.closed.Load() {
		return 0, net.ErrClosed
	}
	return s.Stream.Write(b)
}

// TestClientsHaveTimeToReadTheLastWords, after a refusal and at the broker's end.
func TestClientsHaveTimeToReadTheLastWords(t *testing.T) {
	simulate(t, func(t *testing.T) {
		w := newWorld(t, nil)
		refused := w.dial()
		began := time.Now()
		w.lane(refused).send(protocol.KindHello, &wire.Hello{}) // of no version
		<-refused.Context().Done()
		require.GreaterOrEqual(t, time.Since(began), refusedGrace)

		w.connect()
		began = time.Now()
		w.srv.Close()
		require.GreaterOrEqual(t, time.Since(began), hangUpGrace)
	})
}
