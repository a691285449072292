package native

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

const (
	// silentChecks is how many checks must find silence before a connection is closed. Checks are counted instead of
	// time, so that after a pause of this process it reads what the client has sent before it blames the client.
	silentChecks = 6
	// framelessChecks is the same for frames, while packets come: on a narrow link a ping that is lost or waits behind others takes its time.
	framelessChecks = 6 * silentChecks
	// restLost is how long a client that consumes nothing may be silent if it speaks protocol.FeatureRest.
	restLost = 3 * protocol.RestMillis * time.Millisecond
	// maxStretch is how many times as long as usual heartbeats become at most: three pauses must stay below QUIC's idle timeout.
	maxStretch = 30
)

// heartbeat is what has been heard of a client.
type heartbeat struct {
	heard     atomic.Bool  // a frame came since the last check
	consuming atomic.Int64 // consume streams
	stretched atomic.Int64 // by how many usual pauses the client was told to lengthen its own

	// Only watchHeartbeats uses these.
	packets           uint64 // at the last check
	silent, frameless int    // checks since the last packet, and since the last frame
	wasIdle           bool   // the client could use the long ping interval at the last tick
}

// watchHeartbeats ends the connections of which nothing was heard for long. One goroutine does it for all: a timer for each would wake an idle
// broker hundreds of times a second.
func (s *Server) watchHeartbeats(ctx context.Context) {
	lost := s.cfg.Limits.HeartbeatLost
	restTurns := int((restLost + lost - 1) / lost)
	turn := 0
	wait.Every(ctx, lost/silentChecks, func() {
		turn++
		for _, c := range s.silent(turn%restTurns == 0) {
			c.dropSilent()
		}
	})
}

// silent looks at the clients that must ping often, or at all, and returns those that are to be given up.
func (s *Server) silent(resting bool) (lost []*conn) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for c := range s.live {
		idle := c.idle()
		if idle != c.wasIdle { // Silence that the other ping interval has allowed does not count.
			c.wasIdle = idle
			c.heard.Store(true)
		}
		if (resting || !idle) && c.check(c.tc.Received(), c.stretch()) {
			lost = append(lost, c)
		}
	}
	return lost
}

// check takes how many packets have come so far, and reports whether the silence has lasted too long, stretch times as long as usual.
func (h *heartbeat) check(packets uint64, stretch int) bool {
	h.silent++
	h.frameless++
	if packets != h.packets {
		h.packets, h.silent = packets, 0
	}
	if h.heard.Swap(false) {
		h.silent, h.frameless = 0, 0
	}
	lost := h.silent >= stretch*silentChecks || h.frameless >= stretch*framelessChecks
	if lost { // it is given up once
		h.silent, h.frameless = 0, 0
	}
	return lost
}

// stretch is how many times as long as usual the client may be silent.
func (c *conn) stretch() int {
	if c.wasIdle {
		return 1
	}
	return 1 + int(c.stretched.Load())
}

// adjustHeartbeat tells a client that has pinged how often it is to, if that has changed.
//
// A consumer pings all the time, so that its partitions go to others soon after it has vanished. A few hundred that are idle would take a processor.
func (s *control) adjustHeartbeat() {
	if !slices.Contains(s.c.features, protocol.FeatureHeartbeat) {
		return
	}
	limits := &s.c.srv.cfg.Limits
	more := min(max(s.c.srv.consumers.Load()-1, 0)/int64(limits.HeartbeatConsumers), maxStretch-1)
	if s.c.stretched.Swap(more) != more {
		s.send(protocol.KindHeartbeat, &wire.Heartbeat{
			HeartbeatMillis: uint32((1 + more) * limits.Heartbeat.Milliseconds()), HeartbeatLostMillis: uint32((1 + more) * limits.HeartbeatLost.Milliseconds()),
		})
	}
}

// idle reports whether the client may use the long ping interval.
func (c *conn) idle() bool {
	return c.consuming.Load() == 0 && slices.Contains(c.features, protocol.FeatureRest)
}

func (c *conn) dropSilent() {
	lost := time.Duration(c.stretch()) * c.srv.cfg.Limits.HeartbeatLost
	if c.wasIdle {
		lost = max(lost, restLost)
	}
	c.srv.metrics.lost.Inc()
	c.stop(protocol.Errorf(protocol.CodeHeartbeatLost, "nothing heard for %v", lost))
	c.srv.cfg.Log.Info("client lost", "remote", c.tc.RemoteAddr(), "client", c.client)
}

// trackConsumer counts a consume stream until the returned function is called. The failure of a consumer must be
// detected quickly, and its metadata must not be paced.
func (c *conn) trackConsumer() (left func()) {
	if c.consuming.Add(1) == 1 && !c.relayed {
		c.srv.consumers.Add(1)
	}
	c.flushControl()
	return func() {
		if c.consuming.Add(-1) == 0 && !c.relayed {
			c.srv.consumers.Add(-1)
		}
	}
}
