package broker

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/background"
	"github.com/trunkline/trunkline/internal/wait"
)

func TestLeaseJobsReturnsWhileMessagesKeepArriving(t *testing.T) {
	withShareGroup(t, 1, func(t *testing.T, s *shareTest) {
		w, err := s.native.Worker(t.Context(), "jobs", "steady")
		require.NoError(t, err)
		require.NoError(t, w.Close(t.Context()))
		defer background.Go(t.Context(), func(ctx context.Context) {
			wait.Every(ctx, 10*time.Millisecond, func() { _, _ = s.native.Publish(ctx, "jobs", client.Record{Value: []byte("job")}) })
		})()

		began := time.Now()
		jobs, err := s.native.LeaseJobs(t.Context(), "jobs", "steady", client.LeaseOptions{Max: client.MaxLeasedJobs, Wait: time.Second})
		require.NoError(t, err)
		require.Less(t, time.Since(began), time.Second, "in simulated time")
		require.Greater(t, len(jobs), 1)
	})
}
