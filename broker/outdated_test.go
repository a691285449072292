package broker

import (
	"context"
	"os"
	"path/filepath"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"
)

// TestAnOldCopyOfTheDataIsRefused, also later, when no leader could tell any more. The others go on.
func TestAnOldCopyOfTheDataIsRefused(t *testing.T) {
	p := newParty(t, 3)
	p.topic("calls", 6, 3)
	p.publish(2)
	p.await("settled", p.settled)
	cfg, old := p.founder(3), filepath.Join(t.TempDir(), "old")
	p.close(3)
	require.NoError(t, os.CopyFS(old, os.DirFS(cfg.DataDir)))

	p.open(cfg)
	p.publish(5)
	p.await("a mere restart is no reason", p.settled)
	require.Empty(t, p.brokers[3].fatal)
	p.close(3)

	cfg.DataDir = old
	b := p.open(cfg)
	delete(p.brokers, 3)
	ctx, cancel := context.WithTimeout(t.Context(), soon)
	defer cancel()
	err := b.Run(ctx)
	require.ErrorIs(t, err, ErrOutdated)
	require.ErrorContains(t, err, "trunkline broker replace 3 --with NEW_ID")
	p.publish(2)

	p.closeAll()
	cfg.Registerer = prometheus.NewRegistry()
	_, err = Open(t.Context(), cfg)
	require.ErrorIs(t, err, ErrOutdated)
}
