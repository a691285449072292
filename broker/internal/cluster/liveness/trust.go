package liveness

import (
	"time"

	"github.com/trunkline/trunkline/protocol"
)

// settleTime is how long every peer must have been trusted and punctual before the cluster counts as settled.
const settleTime = 3 * time.Second

// unfit reports whether a broker in this condition may lose its leaderships at any moment.
func (c condition) unfit() bool { return c.stalled || c.starved || c.stops }

// trusts reports whether nothing casts doubt on p: it is heard, it says that it hears this incarnation, and it is fit.
func (c *core) trusts(now time.Time, p *peer) bool {
	us, ok := c.sees(now, p, c.self)
	return ok && us.heard && us.boot == bootHead(c.boot) && !us.missing(c.silent) && !p.unfit() && !p.cut.After(p.heard)
}

func (c *core) settled(now time.Time) bool { return now.Sub(c.doubted) >= settleTime }

// plan returns the interval until the next tick. It is twice the usual one while this broker is idle and the cluster is settled,
// provided that four pings still fit into SilentAfter. A peer is late, which ends that, well before it is silent (Inv14).
func (c *core) plan(now time.Time, idle bool) time.Duration {
	c.skipped = 0
	if idle && c.settled(now) && 8*c.interval <= c.late.least {
		c.skipped = c.interval
	}
	return c.interval + c.skipped
}

// Trusted returns the brokers about which there is no doubt, this one included, each with its latest [Config.Generation]. A peer is
// missing if it is not heard, does not hear this broker, is stalled, starved or stopping, or announces no generation.
func (d *Detector) Trusted() map[protocol.BrokerID]uint64 {
	own := d.cfg.Generation()
	d.mu.Lock()
	defer d.mu.Unlock()
	c, now := d.core, time.Now()
	trusted := make(map[protocol.BrokerID]uint64, len(c.peers)+1)
	if own == 0 || c.unfit() || c.overslept(now) {
		return trusted
	}
	trusted[c.self] = own
	for id, p := range c.peers {
		if p.generation != 0 && c.trusts(now, p) {
			trusted[id] = p.generation
		}
	}
	return trusted
}

// Settled reports whether every peer has been trusted and punctual for some seconds, so that it is unlikely to have missed a broadcast.
func (d *Detector) Settled() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.core.settled(time.Now())
}
