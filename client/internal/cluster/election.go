package cluster

import (
	"context"
	"errors"
	"time"

	"github.com/trunkline/trunkline/client/internal/conn"
	"github.com/trunkline/trunkline/protocol"
)

// When a leader fails, a session normally waits for the election at a broker that relays, which saves it a round trip.
// For a client with many sessions that is a loss: they take the brokers' processors from the elections, and half of
// them then stay on a detour. Its consumers therefore wait for the new leaders, and its other sessions leave the relay
// as soon as these are known.
const (
	manySessions = 8
	// verdictWait is how long the other brokers have to report a failed one as dead. Without that report, only this
	// client may have lost it, and no election will come.
	verdictWait = 200 * time.Millisecond
	// electionWait bounds the wait for the successors of a dead broker.
	electionWait = 1500 * time.Millisecond
)

// noteFailure records when a working connection falls silent or ends. Called with Cluster.mu held, before the change.
func (p *peer) noteFailure() {
	if p.lives() {
		p.failedAt = time.Now()
	}
}

// electing returns for how much longer a client with many sessions expects successors to a broker, or 0.
func (c *Cluster) electing(id protocol.BrokerID) time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	p := c.peers[id]
	if p == nil || p.lives() || c.standbyUsers < manySessions {
		return 0
	}
	if errors.As(p.lastErr, new(*closedByBroker)) {
		return 0
	}
	limit := verdictWait
	if b, ok := c.image.broker(id); ok && !b.Alive {
		limit = electionWait
	}
	return max(time.Until(p.failedAt.Add(limit)), 0)
}

// awaitElection waits while successors to a broker are expected, and reports whether moved was closed meanwhile.
func (c *Cluster) awaitElection(ctx context.Context, id protocol.BrokerID, relay *conn.Conn, moved <-chan struct{}) bool {
	for left := c.electing(id); left > 0; left = c.electing(id) {
		select {
		case <-moved:
			return true
		case <-time.After(min(left, verdictWait)):
		case <-relay.Done():
			return false
		case <-ctx.Done():
			return false
		}
	}
	return false
}
