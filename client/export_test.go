package client

import (
	"context"
	"time"

	"github.com/trunkline/trunkline/client/internal/cluster"
	"github.com/trunkline/trunkline/client/internal/conn"
	"github.com/trunkline/trunkline/internal/simnet"
)

// Network is the simulated network of the running test. It is nil in examples and benchmarks, which use real sockets.
var Network *simnet.Network

// UseSimnet puts all clients on a new simulated network until the test ends. The test must run in a synctest bubble.
func UseSimnet(t interface{ Cleanup(func()) }) {
	dial := conn.DialSocket
	Network = new(simnet.Network)
	conn.DialSocket = Network.DialContext
	t.Cleanup(func() { Network, conn.DialSocket = nil, dial })
	t.Cleanup(cluster.ReplaceDialLimiter())
}

// Blocked returns how many callers wait for room in the buffer of a partition.
func (p *Producer) Blocked(partition int) int {
	l := (*p.partitions.Load())[partition]
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.waiters)
}

// OwnProducers returns how many producers the client keeps for Publish.
func (c *Client) OwnProducers() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.producers)
}

// Pause leaves the session as it is directly after the process was paused for d: its deadline is that much closer, and
// no timer has fired yet.
func (s *Session) Pause(d time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.deadline = s.deadline.Add(-d)
}

// SetDeliveryTimeout changes what WithDeliveryTimeout has set, for a producer of one partition.
func (p *Producer) SetDeliveryTimeout(d time.Duration) {
	l := (*p.partitions.Load())[0]
	l.mu.Lock()
	defer l.mu.Unlock()
	p.cfg.deliveryTimeout = d
	l.armDeliveryTimer()
}

// SendWithin is the Send of PublishAll, whose records end with their context.
func (p *Producer) SendWithin(ctx context.Context, r Record, done func(Receipt, error)) error {
	return p.sendWithin(ctx, r, done)
}
