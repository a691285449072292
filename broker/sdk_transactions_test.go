package broker

import (
	"context"
	"errors"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client"
)

func TestSDKTransactions(t *testing.T) {
	simulate(t, func(t *testing.T) {
		p := newCluster(t, 3)
		defer p.closeAll()
		ctx, cancel := context.WithTimeout(t.Context(), 2*soon)
		defer cancel()
		c := p.sdk(ctx)
		defer c.Close(ctx)
		for _, name := range []string{"jobs", "results"} {
			_, err := c.Admin().CreateTopic(ctx, name, client.TopicSpec{Partitions: 1})
			require.NoError(t, err)
		}
		_, err := c.Admin().CreateBucket(ctx, "kv", client.BucketSpec{})
		require.NoError(t, err)
		kv, err := c.Bucket(ctx, "kv")
		require.NoError(t, err)
		submit := func(value string, revision client.Revision) error {
			return c.Transact(ctx, func(tx *client.Transaction) error {
				return errors.Join(tx.Publish("jobs", client.Record{Value: []byte(value)}), tx.Put(kv, "k", []byte(value), client.IfRevision(revision)))
			})
		}
		require.ErrorIs(t, submit("aborted", 7), client.ErrRevisionMismatch)
		require.NoError(t, submit("committed", 0))

		w, err := c.Worker(ctx, "jobs", "w", client.StartAt(client.Earliest()))
		require.NoError(t, err)
		j, err := w.Receive(ctx)
		require.NoError(t, err)
		require.NoError(t, w.AckAndPublish(ctx, j, "results", j.Record))
		require.NoError(t, w.Commit(ctx))

		sub, err := c.Subscribe(ctx, "results", "s", client.StartAt(client.Earliest()))
		require.NoError(t, err)
		m, err := sub.Receive(ctx)
		require.NoError(t, err)
		require.Equal(t, "committed", string(m.Value))
		require.NoError(t, c.Transact(ctx, func(tx *client.Transaction) error {
			e, err := tx.Get(ctx, kv, "k")
			require.NoError(t, err)
			require.Equal(t, m.Value, e.Value)
			return errors.Join(tx.Delete(kv, "k"), tx.Ack(m))
		}))
		require.NoError(t, sub.Commit(ctx))
		_, err = kv.Get(ctx, "k")
		require.ErrorIs(t, err, client.ErrKeyNotFound)
		open, err := c.Admin().Transactions(ctx)
		require.NoError(t, err)
		require.Zero(t, open)
	})
}
