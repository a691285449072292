package blackbox

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/protocol"
)

// TestWorkers: each message is worked on, and all are done in the end, while a leader is killed and its partitions go to others.
func TestWorkers(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	const partitions, each = 4, 5000
	e := up(t, 3, nil)
	e.createTopic(t, "jobs", partitions, 3)
	p, err := e.client.Producer(t.Context(), "jobs")
	require.NoError(t, err)
	for i := range partitions * each {
		require.NoError(t, p.Send(t.Context(), client.Record{Value: numbered(i), Partition: client.OnPartition(i % partitions)}, nil))
	}
	require.NoError(t, p.Close(deadline(t, soon)))

	var mu sync.Mutex
	seen := make(map[int]int)
	ctx, stop := context.WithCancel(deadline(t, 2*soon))
	ended := make(chan error)
	for range 3 {
		w, err := e.connect(t).Worker(ctx, "jobs", "dispatch", client.WithConcurrency(8), client.WithPolicy(client.JobPolicy{Lease: 3 * time.Second}),
			client.OnStale(func(s client.StaleJob) { t.Logf("too late: %v", s) }))
		require.NoError(t, err)
		go func() {
			ended <- w.Run(ctx, func(_ context.Context, j *client.Job) error {
				mu.Lock()
				defer mu.Unlock()
				if seen[number(j.Value)]++; seen[number(j.Value)] > 1 {
					t.Logf("again: partition %d offset %d attempt %d", j.Partition, j.Offset, j.Attempt)
				}
				return nil
			})
		}()
	}
	come := func(n int) {
		t.Helper()
		eventually(t, soon, func() error {
			mu.Lock()
			defer mu.Unlock()
			if len(seen) < n {
				return fmt.Errorf("%d of %d messages came", len(seen), n)
			}
			return nil
		})
	}
	leader := e.leader(t, "jobs", 0)
	come(partitions * each / 4)
	require.NoError(t, e.Kill(deadline(t, soon), leader))
	come(partitions * each)
	stop()
	for range 3 {
		require.NoError(t, <-ended)
	}
	subs, err := e.client.Admin().Subscriptions(deadline(t, soon), "jobs")
	require.NoError(t, err)
	require.Len(t, subs, partitions)
	for _, s := range subs {
		require.Equal(t, protocol.Offset(each), s.Cursor, "partition %d", s.Partition)
	}
}
