package broker

import (
	"net/netip"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/simnet"
)

// delayDecisions delays the packets from other brokers to broker 2, which leads the remote topics. Clients stay near.
func (m *meteredCluster) delayDecisions(d time.Duration) {
	remote := netip.MustParseAddrPort(m.brokers[2].self.Raft)
	m.network.SetLinks(func(_, to netip.AddrPort) simnet.Link {
		if to == remote {
			return simnet.Link{Delay: d}
		}
		return simnet.Link{Delay: brokerHop}
	})
}

func TestAWriteFollowsTheTransactionBeforeIt(t *testing.T) {
	simulate(t, func(t *testing.T) {
		ctx := t.Context()
		u := &countedUser{meteredCluster: newMeteredCluster(t), ctx: ctx}
		c := u.native()
		defer c.Close(ctx)
		open := func(name string) *client.Bucket {
			require.NoError(t, errorOf(c.Admin().CreateBucket(ctx, name, client.BucketSpec{MaxBytes: 1 << 20})))
			b, err := c.Bucket(ctx, name)
			require.NoError(t, err)
			return b
		}
		kv, locks, large := open("remote-kv"), open("remote-locks"), make([]byte, 600<<10)
		write := func(tx *client.Transaction) error { return tx.Put(kv, "data", nil) }
		require.NoError(t, c.Transact(ctx, write))
		u.placeLeaders()
		time.Sleep(5 * time.Second) // A new leader is more cautious.
		require.NoError(t, c.Transact(ctx, write))
		require.NoError(t, errorOf(kv.Put(ctx, "old", large)))
		u.delayDecisions(100 * time.Millisecond)

		require.NoError(t, c.Transact(ctx, write))
		ready, err := kv.Put(ctx, "ready", nil)
		require.NoError(t, err)
		data, err := kv.Get(ctx, "data")
		require.NoError(t, err)
		assert.Less(t, data.Revision, ready, "a watch must not report the later write first")

		require.NoError(t, errorOf(kv.DeletePrefix(ctx, "old")))
		assert.NoError(t, errorOf(kv.Put(ctx, "new", large)), "the deletion has made room")

		for range 3 {
			l, err := locks.TryLock(ctx, "lock")
			require.NoError(t, err, "the guard of a committed write does not keep a released lock")
			require.NoError(t, l.Put(ctx, kv, "data", nil))
			require.NoError(t, l.Unlock(ctx))
			require.ErrorIs(t, errorOf(locks.Get(ctx, "lock")), client.ErrKeyNotFound)
		}
	})
}
