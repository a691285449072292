package membership

import (
	"context"
	"time"

	"github.com/trunkline/trunkline/protocol"
)

// After a start, logins wait for the current metadata: one attempt if it has no leader, and otherwise all of them. The
// wait is bounded because operators must be able to inspect and export from a broker that has lost its cluster.
const (
	catchUpTimeout  = 3 * time.Second
	catchUpAttempts = 10
)

// AwaitRights delays a login while the broker learns how access rights have changed since it last ran.
func (m *Manager) AwaitRights(ctx context.Context) error {
	select {
	case <-m.catchUpEnded:
	case <-ctx.Done():
	}
	if !m.admitsLogins.Load() {
		return protocol.Errorf(protocol.CodeUnavailable, "the broker does not have the cluster's access rights yet")
	}
	return nil
}

// catchUp ends the wait of AwaitRights. A broker that stops meanwhile admits nobody.
func (m *Manager) catchUp(ctx context.Context) {
	defer close(m.catchUpEnded)
	err := syncWhileLed(ctx, m.Meta.Sync, func() bool { return m.Meta.Leader() != 0 })
	if ctx.Err() != nil {
		return
	}
	if err != nil && !m.dir.Founding {
		m.log.Info("the current metadata is unavailable; using the access rights that this broker last knew")
	}
	m.admitsLogins.Store(true)
}

func syncWhileLed(ctx context.Context, sync func(context.Context) error, hasLeader func() bool) (err error) {
	for range catchUpAttempts {
		attempt, cancel := context.WithTimeout(ctx, catchUpTimeout)
		err = sync(attempt)
		cancel()
		if err == nil || ctx.Err() != nil || !hasLeader() {
			break
		}
	}
	return err
}
