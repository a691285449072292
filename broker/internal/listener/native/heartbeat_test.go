package native

import (
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/frame"
	"github.com/trunkline/trunkline/protocol/wire"
)

// TestManyConsumersPingLess, if they understand that, and may be silent for exactly as long as they were told.
func TestManyConsumersPingLess(t *testing.T) {
	for name, is := range map[string]struct {
		features             []string
		first, second, times int // other consumers at each ping; how many times as long pauses are then
	}{
		"few":             {[]string{protocol.FeatureHeartbeat}, 9, 9, 1},
		"many":            {[]string{protocol.FeatureHeartbeat}, 9, 30, 4},
		"few again":       {[]string{protocol.FeatureHeartbeat}, 30, 0, 1},
		"very many":       {[]string{protocol.FeatureHeartbeat}, 1000, 1000, maxStretch},
		"an older client": {nil, 30, 30, 1},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				limits := Limits{HeartbeatConsumers: 10}.withDefaults()
				srv := &Server{cfg: Config{Limits: limits, Log: slog.New(slog.DiscardHandler)}, live: map[*conn]struct{}{}}
				srv.metrics = newMetrics(prometheus.NewRegistry())
				c := newConn(srv, &busyConn{})
				c.features = is.features
				got := make(chan string, 4)
				ctl := &control{c: c, st: &stream{Stream: &writes{got: got}}}
				left := c.trackConsumer()
				told := wire.Heartbeat{HeartbeatMillis: 500, HeartbeatLostMillis: 1500}
				before := 0
				for _, others := range []int{is.first, is.second} {
					srv.consumers.Add(int64(others - before))
					before = others
					require.NoError(t, ctl.handle(protocol.KindPing, (&wire.Ping{Payload: make([]byte, protocol.MinPingBytes)}).Append(nil)))
					synctest.Wait()
					kind, body, err := frame.NewReader(strings.NewReader(<-got)).Next()
					require.NoError(t, err)
					if kind == protocol.KindHeartbeat {
						require.NoError(t, told.Decode(body))
					}
					for len(got) > 0 { // the pong
						<-got
					}
				}
				require.EqualValues(t, is.times*500, told.HeartbeatMillis)
				require.EqualValues(t, is.times*1500, told.HeartbeatLostMillis)

				srv.addLive(c)
				began := time.Now()
				srv.watchHeartbeats(c.ctx)
				require.InDelta(t, time.Duration(is.times)*limits.HeartbeatLost, time.Since(began), float64(limits.HeartbeatLost/silentChecks))
				left()
				require.EqualValues(t, is.second, srv.consumers.Load())
			})
		})
	}
}
