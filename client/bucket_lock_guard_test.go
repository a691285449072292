package client_test

import (
	"context"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/client/internal/fakebroker"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// lockHolder holds the lock "lock" of the bucket "b", and has opened the bucket "data".
type lockHolder struct {
	*client.Lock
	fc          *fakebroker.Cluster
	c           *client.Client
	locks, data *client.Bucket
}

func newLockHolder(t *testing.T, cfg fakebroker.Config) (h lockHolder) {
	h.fc = startWithBucket(t, cfg, 1, wire.TopicConfig{})
	h.fc.CreateCompactedTopic("data", 3, wire.TopicConfig{})
	h.c = connect(t, h.fc)
	var err error
	h.locks, err = h.c.Bucket(within(t), "b")
	require.NoError(t, err)
	h.data, err = h.c.Bucket(within(t), "data")
	require.NoError(t, err)
	h.Lock, err = h.locks.Lock(within(t), "lock")
	require.NoError(t, err)
	return h
}

func TestGuardedWritesSucceedWhileTheLockIsHeld(t *testing.T) {
	simulate(t, func(t *testing.T) {
		ctx, h := within(t), newLockHolder(t, fakebroker.Config{})
		var wg sync.WaitGroup
		for i := range 12 {
			wg.Go(func() { assert.NoError(t, h.Put(ctx, h.data, strconv.Itoa(i%3), nil)) })
		}
		wg.Wait()
		require.NoError(t, h.Put(ctx, h.locks, "beside", nil))
		require.NoError(t, client.LockFromContext(h.Context()).Delete(ctx, h.data, "1"))
		require.ErrorIs(t, h.Put(ctx, h.data, "0", nil, client.IfRevision(0)), client.ErrRevisionMismatch)
		require.NoError(t, h.Unlock(ctx))
		require.ErrorIs(t, h.Delete(ctx, h.data, "0"), client.ErrUnlocked)
		require.NoError(t, h.locks.Election("leader").Run(ctx, nil, func(ctx context.Context, _ client.Revision) error {
			return client.LockFromContext(ctx).Put(ctx, h.data, "led", nil)
		}))
		require.Equal(t, []string{"0", "2", "led"}, keysWithPrefix(t, h.data, ""))
	})
}

func TestGuardedWriteThatArrivesAfterTheNextHolderIsRefused(t *testing.T) {
	for name, write := range map[string]func(context.Context, lockHolder) error{
		"put": func(ctx context.Context, h lockHolder) error {
			return h.Put(ctx, h.data, "new", nil, client.IfRevision(0))
		},
		"delete": func(ctx context.Context, h lockHolder) error { return h.Delete(ctx, h.data, "k") },
		"transaction": func(ctx context.Context, h lockHolder) error {
			return h.c.Transact(ctx, func(t *client.Transaction) error {
				_ = t.Delete(h.data, "k")
				return t.RequireLock(h.Lock)
			}, client.WithTransactionAttempts(1))
		},
	} {
		runSimulated(t, name, func(t *testing.T) {
			ctx, next := within(t), make(chan *client.Bucket, 1)
			h := newLockHolder(t, fakebroker.Config{Transaction: func(r *wire.CommitTransaction) fakebroker.Fault {
				assert.True(t, r.Guarded && len(r.Parts[0].Batches) == 0, "the lock's part is the first")
				b := <-next
				assert.NoError(t, b.Delete(ctx, "lock"))
				assert.NoError(t, errorOf(b.TryLock(ctx, "lock")))
				return fakebroker.Fault{}
			}})
			next <- bucketB(t, h.fc)
			mustPut(t, h.data, "k", "v")
			require.ErrorIs(t, write(ctx, h), client.ErrLockLost)
			require.ErrorIs(t, h.Err(), client.ErrLockLost)
			require.Equal(t, []string{"k"}, keysWithPrefix(t, h.data, ""))
		})
	}
}

func TestNextHolderSeesAGuardedWriteThatOutlastsItsSession(t *testing.T) {
	simulate(t, func(t *testing.T) {
		ctx, h := within(t), newLockHolder(t, fakebroker.Config{})
		h.fc.Move("b", 0, 1, true)
		for p := range protocol.Partition(3) {
			h.fc.Move("data", p, 0, true) // only the lock's partition can prepare
		}
		require.ErrorIs(t, h.Put(giveUpAfter(t, time.Second), h.data, "k", nil), client.ErrTransactionUnknown)
		require.NoError(t, h.Unlock(ctx))
		time.AfterFunc(2*time.Second, func() { h.fc.FailOver(0) })
		require.NoError(t, errorOf(bucketB(t, h.fc).Lock(ctx, "lock")))
		require.Equal(t, 1, len(h.fc.Log("data", 0))+len(h.fc.Log("data", 1))+len(h.fc.Log("data", 2)))
	})
}

func TestRequireLockRefusesWhatItCannotGuard(t *testing.T) {
	simulate(t, func(t *testing.T) {
		ctx, h := within(t), newLockHolder(t, fakebroker.Config{})
		second, err := h.locks.Lock(ctx, "second")
		require.NoError(t, err)
		require.ErrorContains(t, h.c.Transact(ctx, func(t *client.Transaction) error {
			_, _ = t.RequireLock(h.Lock), t.RequireLock(second)
			return nil
		}), "only one lock")
		require.ErrorContains(t, h.Put(ctx, bucketB(t, h.fc), "k", nil), "another Client")
		require.ErrorContains(t, client.LockFromContext(ctx).Put(ctx, h.data, "k", nil), "the lock is nil")
	})
}
