package mqtt

import (
	"cmp"
	"sync/atomic"
	"time"

	"github.com/trunkline/trunkline/broker/internal/listener/mqtt/packet"
)

// earlyPongs is the state of the answers to pings that are behind data which the broker cannot take yet. The client would
// give up without them, and their writes also reveal that it has hung up.
//
// The Paho client for Java closes a connection of version 3.1.1 on a PINGRESP that it has not asked for. In that version,
// an early answer therefore waits until the client must have sent a ping, and that ping gets no second answer.
type earlyPongs struct {
	written atomic.Int64 // when the client was last sent anything, in Unix milliseconds

	// conn.mu guards the following.
	paused  time.Duration // how long the reader has waited for room since the last PINGRESP
	resumed time.Time     // when it last stopped waiting
	ahead   int           // the pings that have been answered but not read
}

// pongInterval is half of the client's keep-alive.
func (c *conn) pongInterval() time.Duration { return cmp.Or(c.keepAlive/3, stallTimeout) }

// untilEarlyPong returns how much longer the reader must be paused before a PINGRESP is due; mu is held.
func (c *conn) untilEarlyPong() time.Duration {
	left := c.pongInterval() - c.pongs.paused
	switch {
	case c.version == packet.V5:
		return left
	case c.keepAlive == 0:
		return stallTimeout
	}
	overdue := 2 * c.pongInterval() * 11 / 10
	return max(left, overdue-time.Since(time.UnixMilli(c.pongs.written.Load())))
}

// forgetPauses starts afresh once the reader has kept up for so long that no old ping can be unread; mu is held.
func (c *conn) forgetPauses() {
	if time.Since(c.pongs.resumed) > c.pongInterval() {
		c.pongs.paused, c.pongs.ahead = 0, 0
	}
}

// pauseReading sends early answers until resume is called; mu is held for both calls. Short pauses add up, because a ping
// may be behind many packets.
func (c *conn) pauseReading() (resume func()) {
	c.forgetPauses()
	p, begun := &c.pongs, time.Now()
	var timer *time.Timer
	timer = time.AfterFunc(c.untilEarlyPong(), func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		if timer == nil {
			return
		}
		if p.paused, begun = p.paused+time.Since(begun), time.Now(); c.untilEarlyPong() <= 0 {
			if p.paused = 0; len(c.answers) == 0 && c.cause == nil {
				c.queue(&packet.Packet{Type: packet.PingResp})
				p.ahead++
			}
		}
		timer.Reset(c.untilEarlyPong())
	})
	return func() {
		timer.Stop()
		timer, p.paused, p.resumed = nil, p.paused+time.Since(begun), time.Now()
	}
}

// answerPing handles a PINGREQ.
func (c *conn) answerPing() error {
	c.yieldToHandler()
	c.mu.Lock()
	c.forgetPauses()
	if c.pongs.ahead > 0 && c.version != packet.V5 {
		c.pongs.ahead--
		c.mu.Unlock()
		return nil
	}
	c.pongs.paused = 0
	c.mu.Unlock()
	return c.send(&packet.Packet{Type: packet.PingResp})
}
