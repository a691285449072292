package clienttest_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/client/clienttest"
)

// TestBroker: what a program does with a cluster works, also when the broker is away for a moment.
func TestBroker(t *testing.T) {
	b := clienttest.New(t)
	t.Setenv("TRUNKLINE_CONTEXT", b.ContextFile(t))
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	c, err := client.ConnectFromEnv(ctx)
	require.NoError(t, err)
	_, err = c.Admin().EnsureTopic(ctx, "calls", client.TopicSpec{Partitions: 2})
	require.NoError(t, err)
	_, err = c.Publish(ctx, "calls", client.Record{Value: []byte("ring")})
	require.NoError(t, err)
	b.Stop()
	b.Start(t)
	s, err := b.Connect(t).Subscribe(ctx, "calls", "billing")
	require.NoError(t, err)
	m, err := s.Receive(ctx)
	require.NoError(t, err)
	require.Equal(t, "ring", string(m.Value))
	require.NoError(t, c.Close(ctx))
}

// startWorker creates the topics "jobs" and "dead", publishes records to "jobs" and returns a worker on it.
func startWorker(t *testing.T, policy client.JobPolicy, records ...client.Record) (context.Context, *client.Client, *client.Worker) {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	t.Cleanup(cancel)
	c := clienttest.New(t).Connect(t)
	for _, topic := range []string{"jobs", "dead"} {
		_, err := c.Admin().CreateTopic(ctx, topic, client.TopicSpec{Partitions: 1})
		require.NoError(t, err)
	}
	for _, r := range records {
		_, err := c.Publish(ctx, "jobs", r)
		require.NoError(t, err)
	}
	w, err := c.Worker(ctx, "jobs", "dispatch", client.WithPolicy(policy))
	require.NoError(t, err)
	return ctx, c, w
}

func TestDelayedMessageDoesNotBlockItsOrderedKey(t *testing.T) {
	ctx, _, w := startWorker(t, client.JobPolicy{Ordered: true},
		client.Record{Key: []byte("k"), Value: []byte("tomorrow"), DeliverAt: time.Now().AddDate(0, 0, 1)},
		client.Record{Key: []byte("k"), Value: []byte("now")})
	j, err := w.Receive(ctx)
	require.NoError(t, err)
	require.Equal(t, "now", string(j.Value))
}

func TestDeadLetterWaitsForItsTopic(t *testing.T) {
	ctx, c, w := startWorker(t, client.JobPolicy{DeadLetterTopic: "dead"}, client.Record{Value: []byte("poison")})
	j, err := w.Receive(ctx)
	require.NoError(t, err)
	require.NoError(t, c.Admin().DeleteTopic(ctx, "dead"))
	require.NoError(t, w.Reject("unreadable", j))
	require.NoError(t, w.Commit(ctx))

	_, err = c.Admin().CreateTopic(ctx, "dead", client.TopicSpec{Partitions: 1})
	require.NoError(t, err)
	s, err := c.Subscribe(ctx, "dead", "audit")
	require.NoError(t, err)
	m, err := s.Receive(ctx)
	require.NoError(t, err)
	require.Equal(t, "poison", string(m.Value))
}

func TestSubscriptionPolicyCanBeRead(t *testing.T) {
	ctx, c, _ := startWorker(t, client.JobPolicy{MaxAttempts: 3})
	info, err := c.Admin().SubscriptionPolicy(ctx, "jobs", "dispatch")
	require.NoError(t, err)
	require.Equal(t, 3, info.MaxAttempts)
}
