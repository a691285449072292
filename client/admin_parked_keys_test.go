package client_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/client/internal/fakebroker"
)

func TestParkedKeysAreListedUntilTheyWake(t *testing.T) {
	simulate(t, func(t *testing.T) {
		ctx, fc := within(t), start(t, fakebroker.Config{})
		fc.CreateTopic("t", 2)
		c := connect(t, fc)
		p, err := c.Producer(ctx, "t")
		require.NoError(t, err)
		w, err := c.Worker(ctx, "t", "s")
		require.NoError(t, err)
		for key, atMost := range map[string]time.Duration{"ann": 0, "bob": time.Minute} {
			_, err = p.Publish(ctx, client.Record{Key: []byte(key), Partition: client.OnPartition(1)})
			require.NoError(t, err)
			require.NoError(t, w.Park(atMost, job(t, w)))
		}
		require.NoError(t, w.Commit(ctx))

		keys, err := c.Admin().ParkedKeys(ctx, "t", "s")
		require.NoError(t, err)
		require.Len(t, keys, 2)
		require.Equal(t, client.ParkedKey{Partition: 1, Key: "ann"}, keys[0])
		require.Equal(t, "bob", keys[1].Key)
		require.InDelta(t, time.Minute, keys[1].Left, float64(patience))

		time.Sleep(time.Minute + time.Second)
		keys, err = c.Admin().ParkedKeys(within(t), "t", "s")
		require.NoError(t, err)
		require.Equal(t, []client.ParkedKey{{Partition: 1, Key: "ann"}}, keys)

		_, err = c.Admin().ParkedKeys(within(t), "t", "other")
		require.ErrorIs(t, err, client.ErrNotFound)
		_, err = c.Admin().ParkedKeys(within(t), "other", "s")
		require.ErrorIs(t, err, client.ErrTopicNotFound)
	})
}
