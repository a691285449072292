package broker

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/wait"
)

// withAccounts runs a test with a bucket of three partitions, which has the empty keys 0 to 4.
func withAccounts(t *testing.T, test func(context.Context, *testing.T, *client.Client, *client.Bucket)) {
	simulate(t, func(t *testing.T) {
		p := newCluster(t, 1)
		defer p.closeAll()
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
		defer cancel()
		c := p.sdk(ctx)
		defer c.Close(ctx)
		_, err := c.Admin().CreateBucket(ctx, "accounts", client.BucketSpec{Partitions: 3})
		require.NoError(t, err)
		b, err := c.Bucket(ctx, "accounts")
		require.NoError(t, err)
		for i := range 5 {
			require.NoError(t, c.Transact(ctx, func(tx *client.Transaction) error { return tx.Put(b, fmt.Sprint(i), nil) }))
		}
		test(ctx, t, c, b)
	})
}

// lengthen adds a byte to the value of a key.
func lengthen(ctx context.Context, tx *client.Transaction, b *client.Bucket, key int) error {
	e, err := tx.Get(ctx, b, fmt.Sprint(key))
	if err != nil {
		return err
	}
	return tx.Put(b, e.Key, append(e.Value, '+'))
}

func TestContendingTransactionsTakeTurns(t *testing.T) {
	withAccounts(t, func(ctx context.Context, t *testing.T, c *client.Client, b *client.Bucket) {
		const n = 100
		_, err := c.Admin().CreateTopic(ctx, "ledger", client.TopicSpec{Partitions: 1})
		require.NoError(t, err)
		var all errgroup.Group
		var runs atomic.Int64
		for i := range n {
			all.Go(func() error {
				return c.Transact(ctx, func(tx *client.Transaction) error {
					runs.Add(1)
					defer time.Sleep(10 * time.Millisecond)
					return errors.Join(lengthen(ctx, tx, b, i%5), lengthen(ctx, tx, b, (i+2)%5), tx.Publish("ledger", client.Record{}))
				})
			})
		}
		require.NoError(t, all.Wait())
		require.LessOrEqual(t, runs.Load(), int64(2*n))
		for i := range 5 {
			e, err := b.Get(ctx, fmt.Sprint(i))
			require.NoError(t, err)
			require.Len(t, e.Value, 2*n/5)
		}
		ledger, err := c.Admin().DescribeTopic(ctx, "ledger")
		require.NoError(t, err)
		require.EqualValues(t, n, ledger.Partitions[0].Next, "conflicts leave no aborted records")
	})
}

func TestSlowTransactionFinishesBesideAQuickWriter(t *testing.T) {
	withAccounts(t, func(ctx context.Context, t *testing.T, c *client.Client, b *client.Bucket) {
		writing, stop := context.WithCancel(ctx)
		var writer errgroup.Group
		writer.Go(func() (err error) {
			for err == nil && wait.For(writing, 50*time.Millisecond) {
				_, err = b.Put(ctx, "0", nil)
			}
			return err
		})
		err := c.Transact(ctx, func(tx *client.Transaction) error {
			defer time.Sleep(3 * time.Second)
			return lengthen(ctx, tx, b, 0)
		}, client.WithTransactionAttempts(2))
		stop()
		require.NoError(t, errors.Join(err, writer.Wait()))
	})
}

func TestErrorFromAnInconsistentViewIsNotReturned(t *testing.T) {
	withAccounts(t, func(ctx context.Context, t *testing.T, c *client.Client, b *client.Bucket) {
		runs := 0
		require.NoError(t, c.Transact(ctx, func(tx *client.Transaction) error {
			first, err := tx.Get(ctx, b, "0")
			require.NoError(t, err)
			if runs++; runs == 1 {
				require.NoError(t, c.Transact(ctx, func(other *client.Transaction) error {
					return errors.Join(lengthen(ctx, other, b, 0), lengthen(ctx, other, b, 1))
				}))
			}
			second, err := tx.Get(ctx, b, "1")
			if err == nil && len(first.Value) != len(second.Value) {
				err = errors.New("the accounts differ")
			}
			return err
		}))
		require.Equal(t, 2, runs)
	})
}

func TestDeletePrefix(t *testing.T) {
	withAccounts(t, func(ctx context.Context, t *testing.T, c *client.Client, b *client.Bucket) {
		const n = 600 // the keys are so long that they take two transactions
		require.NoError(t, c.Transact(ctx, func(tx *client.Transaction) (err error) {
			for i := range n {
				err = tx.Put(b, fmt.Sprintf("1/%08000d", i), nil)
			}
			return err
		}))
		deleted, err := b.DeletePrefix(ctx, "1")
		require.NoError(t, err)
		require.Equal(t, n+1, deleted)
		var left []string
		for key, err := range b.Keys(ctx, "") {
			require.NoError(t, err)
			left = append(left, key)
		}
		require.Equal(t, []string{"0", "2", "3", "4"}, left)
	})
}

func TestWritersThatCannotReserveFinishBesideAQueue(t *testing.T) {
	withAccounts(t, func(ctx context.Context, t *testing.T, c *client.Client, b *client.Bucket) {
		var stop atomic.Bool
		var queue errgroup.Group
		for range 6 {
			queue.Go(func() (err error) {
				for err == nil && !stop.Load() {
					err = c.Transact(ctx, func(tx *client.Transaction) error {
						defer time.Sleep(100 * time.Millisecond)
						return lengthen(ctx, tx, b, 0)
					}, client.WithTransactionAttempts(3))
				}
				return err
			})
		}
		time.Sleep(time.Second)
		publish := func(tx *client.Transaction) error {
			return tx.Publish("accounts", client.Record{Key: []byte("0"), Value: []byte("x")})
		}
		require.NoError(t, c.Transact(ctx, publish))
		require.NoError(t, c.Transact(ctx, func(tx *client.Transaction) error {
			return errors.Join(publish(tx), lengthen(ctx, tx, b, 1), lengthen(ctx, tx, b, 2), lengthen(ctx, tx, b, 3), lengthen(ctx, tx, b, 4))
		}))
		for swaps := 0; swaps < 5; time.Sleep(10 * time.Millisecond) {
			e, err := b.Get(ctx, "0")
			require.NoError(t, err)
			if _, err = b.Put(ctx, "0", nil, client.IfRevision(e.Revision)); err == nil {
				swaps++
			}
		}
		stop.Store(true)
		require.NoError(t, queue.Wait())
	})
}
