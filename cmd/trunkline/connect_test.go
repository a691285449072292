package main

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/internal/ops/health/healthtest"
)

// TestTimeoutNamesUnreachableBrokers: a change waits for the majority of the metadata's voters, and a deadline alone tells nobody that.
func TestTimeoutNamesUnreachableBrokers(t *testing.T) {
	f, _, _ := newRoll(t)
	late := fmt.Errorf("create topic: %w", context.DeadlineExceeded)
	require.Equal(t, late, addTimeoutCause(t.Context(), f, late), "nothing is wrong with the cluster")
	f.Brokers[0].OfflineTotal = 1
	require.ErrorContains(t, addTimeoutCause(t.Context(), f, late), "broker 1 has 1 replica offline")
	healthtest.Kill(f.Snapshot, 2, time.Minute)
	healthtest.Kill(f.Snapshot, 3, time.Minute)
	for i := range f.Brokers {
		f.Brokers[i].MetadataLeader = 0
	}
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	err := addTimeoutCause(ended, f, late)
	require.ErrorIs(t, err, context.DeadlineExceeded)
	require.ErrorContains(t, err, "no answer from brokers 2, 3, and the cluster's metadata has no leader, so the change may still be applied later; see `trunkline cluster health`")
	require.NoError(t, addTimeoutCause(ended, f, nil))
	other := errors.New("topic_exists")
	require.Equal(t, other, addTimeoutCause(ended, f, other))
}

// TestSlowDialIsReported once, and not if another broker responds in time.
func TestSlowDialIsReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var out strings.Builder
		d := &dialReporter{to: &out, since: time.Now()}
		refused := errors.New("nobody listens")
		d.OnDialFailed("", refused)
		require.Empty(t, out.String())
		time.Sleep(dialReportDelay + time.Second)
		d.OnDialFailed("", refused)
		d.OnDialFailed("", refused)
		require.Equal(t, "no broker has answered yet; trying for up to 15s: nobody listens\n", out.String())
	})
}
