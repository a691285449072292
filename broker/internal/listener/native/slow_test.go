package native

import (
	"bytes"
	"log/slog"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/backend"
	"github.com/trunkline/trunkline/internal/budget"
	"github.com/trunkline/trunkline/protocol"
)

// pipeStream is a stream whose peer sends when it likes.
type pipeStream struct {
	*memStream
	net.Conn
}

func (s pipeStream) Read(b []byte) (int, error)        { return s.Conn.Read(b) }
func (s pipeStream) Write(b []byte) (int, error)       { return len(b), nil }
func (s pipeStream) Close() error                      { return s.Conn.Close() }
func (s pipeStream) SetReadDeadline(t time.Time) error { return s.Conn.SetReadDeadline(t) }
func (s pipeStream) SetWriteDeadline(time.Time) error  { return nil }

// TestASlowBatchIsReadToItsEnd: on a narrow link the largest batch takes longer than any client may be silent. One that was given up would
// come again from its start, and never arrive.
func TestASlowBatchIsReadToItsEnd(t *testing.T) {
	for name, silent := range map[string]bool{"slow": false, "silent": true} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				const pieces, size = 20, 1 << 10
				srv := &Server{cfg: Config{Limits: Limits{}.withDefaults(), API: backend.API{MaxBatchBytes: protocol.DefaultMaxBatchBytes}}}
				srv.cfg.Budgets().Publishes = budget.NewPool("", "", 1<<20)
				patience := srv.cfg.Limits.BodyTimeout
				c := newConn(srv, &memConn{})
				here, there := net.Pipe()
				defer there.Close()
				ps := &produceStream{c: c, ctx: t.Context(), st: c.wrap(pipeStream{memStream: newMemStream(nil, nil, func() {}), Conn: here})}
				sent := bytes.Repeat([]byte{7}, pieces*size)
				go func() {
					for piece := range pieces {
						time.Sleep(patience * 9 / 10)
						if silent && piece > pieces/2 {
							return
						}
						_, _ = there.Write(sent[piece*size : (piece+1)*size])
					}
				}()
				began := time.Now()
				b, err := bodyReader{ps.c, ps.st, ps.ctx, ps.holder}.body(len(sent), budget.AlwaysIdle)
				if silent {
					require.True(t, isTimeout(err))
					require.Less(t, time.Since(began), (pieces/2+3)*patience)
				} else {
					require.NoError(t, err)
					require.Equal(t, sent, b)
					c.release(ps.holder, len(b))
				}
				require.Zero(t, srv.cfg.Budgets().Publishes.Usage().Used)
			})
		})
	}
}

// busyConn is a connection on which packets come.
type busyConn struct {
	memConn
	received atomic.Uint64
}

func (c *busyConn) Received() uint64 { return c.received.Load() }

// TestPacketsAreASignOfLife: on a narrow link pings wait behind what else is sent, and those that are lost come late.
func TestPacketsAreASignOfLife(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		srv := &Server{cfg: Config{Limits: Limits{}.withDefaults(), Log: slog.New(slog.DiscardHandler)}, live: map[*conn]struct{}{}}
		srv.metrics = newMetrics(prometheus.NewRegistry())
		lost := srv.cfg.Limits.HeartbeatLost
		var features []string
		lives := func(packets, pings time.Duration) time.Duration {
			tc := &busyConn{}
			c := newConn(srv, tc)
			began := time.Now()
			go func() {
				for c.ctx.Err() == nil {
					time.Sleep(lost / silentChecks / 2)
					if time.Since(began) < packets {
						tc.received.Add(1)
					}
					if time.Since(began) < pings {
						c.heard.Store(true)
					}
				}
			}()
			c.features = features
			srv.addLive(c)
			defer srv.removeLive(c)
			srv.watchHeartbeats(c.ctx)
			took := time.Since(began)
			require.Equal(t, protocol.CodeHeartbeatLost, c.why().Code)
			time.Sleep(lost) // the other goroutine ends
			return took
		}
		require.InDelta(t, lost, lives(0, 0), float64(lost/silentChecks))
		require.InDelta(t, 4*lost, lives(3*lost, 0), float64(lost/silentChecks))
		require.InDelta(t, framelessChecks/silentChecks*lost, lives(time.Hour, 0), float64(lost/silentChecks), "a client must ping")
		require.InDelta(t, 21*lost, lives(20*lost, 20*lost), float64(lost/silentChecks))
		features = []string{protocol.FeatureRest}
		require.InDelta(t, restLost, lives(0, 0), float64(restLost/silentChecks), "it rests")
	})
}
