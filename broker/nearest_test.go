package broker

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client"
)

func TestNearestReadsWithoutAMajoritySayThatTheyAreStale(t *testing.T) {
	skipIfShort(t)
	simulate(t, func(t *testing.T) {
		p := newCluster(t, 3)
		defer p.closeAll()
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
		defer cancel()
		c := p.sdk(ctx)
		defer c.Close(ctx)
		_, err := c.Admin().CreateBucket(ctx, "kv", client.BucketSpec{})
		require.NoError(t, err)
		kv, err := c.Bucket(ctx, "kv", client.WithConsistency(client.Nearest))
		require.NoError(t, err)
		_, err = kv.Put(ctx, "k", []byte("v"))
		require.NoError(t, err)
		w, err := kv.Watch(ctx)
		require.NoError(t, err)
		r, err := c.Reader(ctx, "kv", client.FromNearestReplica())
		require.NoError(t, err)
		expect := func(stale bool, kinds ...client.WatchKind) {
			t.Helper()
			time.Sleep(15 * time.Second)
			for _, kind := range kinds {
				e, err := w.Next(ctx)
				require.NoError(t, err)
				require.Equal(t, kind, e.Kind)
			}
			_, err := kv.Get(ctx, "k")
			require.NoError(t, err)
			require.Equal(t, []bool{stale, stale}, []bool{kv.Stale(), r.Stale()})
		}
		expect(false, client.WatchPut, client.WatchCaughtUp)
		p.close(2, 3)
		expect(true, client.WatchStale)
		p.open(p.founder(2))
		time.Sleep(15 * time.Second)
		expect(false, client.WatchCurrent)
	})
}
