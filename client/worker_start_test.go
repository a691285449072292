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
