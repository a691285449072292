package broker

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/cluster/meta"
	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/protocol"
)

func TestSubscriptionsExtendToAddedPartitions(t *testing.T) {
	skipIfShort(t)
	simulate(t, func(t *testing.T) {
		p := newClusterWith(t, 3, func(cfg Config) Config { return cfg })
		defer p.closeAll()
		p.topic("jobs", 1, 3)
		ctx, cancel := context.WithTimeout(t.Context(), 4*soon)
		defer cancel()
		c, err := connect(ctx, []string{p.brokers[1].listener.Addr().String()}, trust(p.brokers[1]))
		require.NoError(t, err)
		defer c.Close(ctx)
		admin, latest, policy := c.Admin(), client.StartAt(client.Latest()), client.JobPolicy{Lease: time.Minute, MaxAttempts: 3}
		w, err := c.Worker(ctx, "jobs", "shared", latest, client.WithPolicy(policy))
		require.NoError(t, err)
		require.NoError(t, w.Close(ctx))
		sub, err := c.Subscribe(ctx, "jobs", "exclusive", latest)
		require.NoError(t, err)
		require.NoError(t, sub.Close(ctx))
		records := func() []meta.Subscription { return p.brokers[1].meta.Image().Subscriptions(1) }
		p.await("both records", func() bool { return len(records()) == 2 })

		_, err = admin.AlterTopic(ctx, "jobs", client.TopicChange{Partitions: new(3)})
		require.NoError(t, err)
		everywhere := func() bool {
			states, err := admin.Subscriptions(ctx, "jobs")
			for _, s := range states {
				if s.Subscription == "shared" && (s.Policy == nil || *s.Policy != policy) {
					return false
				}
			}
			return err == nil && len(states) == 6
		}
		p.await("cursors and the policy on all partitions", everywhere)

		_, err = admin.SetSubscriptionPolicy(ctx, "jobs", "exclusive", policy)
		require.ErrorIs(t, err, client.ErrNotFound)
		_, err = admin.SetSubscriptionPolicy(ctx, "jobs", "shared", client.JobPolicy{DeadLetterTopic: "missing"})
		require.ErrorIs(t, err, protocol.ErrTopicNotFound)
		policy.MaxAttempts = 7
		_, err = admin.SetSubscriptionPolicy(ctx, "jobs", "shared", policy)
		require.NoError(t, err)
		p.await("the changed policy on all partitions", everywhere)
		info, err := admin.SubscriptionPolicy(ctx, "jobs", "shared")
		require.NoError(t, err)
		require.Equal(t, policy, info.JobPolicy)

		for _, name := range []string{"shared", "exclusive"} {
			_, err = admin.DeleteSubscription(ctx, "jobs", name)
			require.NoError(t, err)
		}
		p.await("no records", func() bool { return len(records()) == 0 })
	})
}
