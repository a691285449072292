package client_test

import (
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/client/internal/fakebroker"
)

func TestALastAttemptBeginsAfterItsStartIsConfirmed(t *testing.T) {
	for maxAttempts, perJob := range map[int]int{1: 1, 2: 0} {
		var started atomic.Int32
		_, c := works(t, fakebroker.Config{Nodes: 1, Started: func() { started.Add(1) }}, 1, 10)
		w := worker(t, c, client.WithPolicy(client.JobPolicy{MaxAttempts: maxAttempts}), client.WithPrefetch(10))
		for n := 1; n <= 5; n++ {
			require.NoError(t, w.Ack(job(t, w)))
			require.NoError(t, w.Commit(within(t)))
			require.EqualValues(t, n*perJob, started.Load(), "prefetched messages are not announced")
		}
	}
}

func TestNoMessageOvertakesAnAnnouncedStart(t *testing.T) {
	_, c := works(t, fakebroker.Config{Nodes: 1}, 1, 5)
	policy := client.WithPolicy(client.JobPolicy{MaxAttempts: 2})
	first := worker(t, c, policy, client.WithPrefetch(0))
	retried := job(t, first)
	require.NoError(t, first.NackAfter(0, retried))
	require.NoError(t, first.Close(within(t)))

	j := job(t, worker(t, c, policy, client.WithPrefetch(10)))
	require.Equal(t, retried.Offset, j.Offset)
	require.Equal(t, 2, j.Attempt)
}
