package client

import (
	"context"
	"time"

	"github.com/trunkline/trunkline/client/internal/cluster"
	"github.com/trunkline/trunkline/protocol/attr"
)

// minYieldTimeout is the shortest timeout with which a record can afford to wait for other clients.
const minYieldTimeout = 3 * cluster.MaxYield

// yields returns how long the next small batch waits for other clients to reconnect; see cluster.Cluster.Yield. Keys
// never wait, because locks and leases depend on them. Called with mu held.
func (l *partitionProducer) yields() time.Duration {
	if timeout := l.p.cfg.deliveryTimeout; l.p.compacted || timeout > 0 && timeout < minYieldTimeout {
		return 0
	}
	return l.p.c.cluster.Yield(l.ackedAt)
}

// stopYieldingFor ends that wait if a new record is urgent or has little time. Called with mu held.
func (l *partitionProducer) stopYieldingFor(ctx context.Context, class uint8) {
	if l.yields() == 0 {
		return
	}
	if by, ok := ctx.Deadline(); class < attr.DefaultPriority || ok && time.Until(by) < minYieldTimeout {
		l.ackedAt = time.Time{}
		l.wakeWriter()
	}
}
