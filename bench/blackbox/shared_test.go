package blackbox

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/protocol"
)

// TestSubscriptionChangesKind: workers go on where consumers were, and consumers where workers were. Nobody loses the place.
func TestSubscriptionChangesKind(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	const partitions, each, read, left = 2, 20, 5, 7
	e := up(t, 1, nil)
	e.createTopic(t, "texts", partitions, 1)
	ctx := deadline(t, time.Minute)
	p, err := e.client.Producer(ctx, "texts")
	require.NoError(t, err)
	for n := range partitions * each {
		_, err := p.Publish(ctx, client.Record{Key: []byte{'a' + byte(n/partitions)}, Value: numbered(n), Partition: client.OnPartition(n % partitions)})
		require.NoError(t, err)
	}
	s, err := e.client.Subscribe(ctx, "texts", "delivery")
	require.NoError(t, err)
	for range partitions * each {
		m, err := s.Receive(ctx)
		require.NoError(t, err)
		if m.Offset < read {
			require.NoError(t, s.Ack(m))
		}
	}
	require.NoError(t, s.Close(ctx))

	w, err := e.client.Worker(ctx, "texts", "delivery")
	require.NoError(t, err)
	for range partitions * (each - read) {
		j, err := w.Receive(ctx)
		require.NoError(t, err)
		require.GreaterOrEqual(t, j.Offset, protocol.Offset(read))
		if j.Partition == 0 && j.Offset == left { // its key is parked
			require.NoError(t, w.Park(0, j))
		} else {
			require.NoError(t, w.Ack(j))
		}
	}
	require.NoError(t, w.Commit(ctx))
	_, err = e.client.Admin().UnshareSubscription(ctx, "texts", "delivery", false)
	require.ErrorIs(t, err, client.ErrInUse)

	run := func(args ...string) string {
		out, errs, err := e.cli(t, "", append([]string{"subscription"}, args...)...)
		require.NoError(t, err, errs)
		return out
	}
	require.Contains(t, run("parked", "texts", "delivery"), "h    0          until it is woken")
	run("wake", "texts", "delivery", "h")
	j, err := w.Receive(ctx)
	require.NoError(t, err)
	require.EqualValues(t, left, j.Offset)
	require.NoError(t, w.Close(ctx)) // it was not done
	require.Regexp(t, `texts +delivery +0 +1 +\S+ +shared`, run("list"))
	require.Contains(t, run("unshare", "texts", "delivery", "--dry-run"), "0          7       12\n1          20      0\nnothing was changed")
	run("unshare", "texts", "delivery")

	s, err = e.client.Subscribe(ctx, "texts", "delivery")
	require.NoError(t, err)
	for o := protocol.Offset(left); o < each; o++ {
		m, err := s.Receive(ctx)
		require.NoError(t, err)
		require.Zero(t, m.Partition)
		require.Equal(t, o, m.Offset)
		require.NoError(t, s.Ack(m))
	}
	require.NoError(t, s.Close(ctx))
	lag, err := e.client.Admin().Lag(ctx, "texts")
	require.NoError(t, err)
	require.Zero(t, lag[0].Records)
}
