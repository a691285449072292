package membership

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/internal/wait"
)

func TestCatchingUpWaitsOnlyForALeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		catchUp := func(takes time.Duration, hasLeader bool) error {
			end := time.Now().Add(takes)
			return syncWhileLed(t.Context(), func(ctx context.Context) error {
				wait.For(ctx, time.Until(end))
				return ctx.Err()
			}, func() bool { return hasLeader })
		}
		require.NoError(t, catchUp(time.Second, false))
		require.Error(t, catchUp(20*time.Second, false))
		require.NoError(t, catchUp(20*time.Second, true))
		require.Error(t, catchUp(time.Hour, true))
	})
}
