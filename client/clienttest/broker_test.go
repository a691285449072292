package clienttest_test

import (
	"context"
	"errors"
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

func TestTopicsMayHaveTheReplicasOfProduction(t *testing.T) {
	a := clienttest.New(t).Connect(t).Admin()
	topic, err := a.CreateTopic(t.Context(), "calls", client.TopicSpec{Replicas: 3})
	require.NoError(t, err)
	require.Equal(t, 3, topic.Replicas)
	topic, err = a.AlterTopic(t.Context(), "calls", client.TopicChange{Replicas: new(5), Partitions: new(2)})
	require.NoError(t, err)
	require.Equal(t, 5, topic.Replicas)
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

// TestBuckets checks that conditions, sessions and times to live work through a restart and a compaction.
func TestBuckets(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	b := clienttest.New(t)
	c := b.Connect(t)
	_, err := c.Admin().CreateBucket(ctx, "users", client.BucketSpec{})
	require.NoError(t, err)
	users, err := c.Bucket(ctx, "users")
	require.NoError(t, err)
	first, err := users.Create(ctx, "ann", []byte("1"))
	require.NoError(t, err)
	_, err = users.Update(ctx, "ann", []byte("2"), first)
	require.NoError(t, err)
	_, err = users.Update(ctx, "ann", []byte("3"), first)
	require.ErrorIs(t, err, client.ErrRevisionMismatch)
	session, err := users.NewSession(client.WithSessionTTL(time.Minute))
	require.NoError(t, err)
	_, err = users.Put(ctx, "online", []byte("yes"), client.WithSession(session))
	require.NoError(t, err)
	_, err = users.Put(ctx, "code", []byte("1234"), client.WithTTL(time.Millisecond))
	require.NoError(t, err)

	b.Stop()
	b.Compact(t, "users")
	b.Start(t)
	ann, err := users.Get(ctx, "ann")
	require.NoError(t, err)
	require.Equal(t, "2", string(ann.Value))
	_, err = users.Get(ctx, "online")
	require.NoError(t, err)
	require.NoError(t, session.Close(ctx))
	_, err = users.Get(ctx, "online")
	require.ErrorIs(t, err, client.ErrKeyNotFound)
	for err = nil; err == nil; time.Sleep(time.Millisecond) {
		_, err = users.Get(ctx, "code")
	}
	require.ErrorIs(t, err, client.ErrKeyNotFound)
}

func TestOverload(t *testing.T) {
	b := clienttest.New(t)
	early := b.Connect(t, client.WithClientOverloadPolicy(client.OverloadFail))
	_, err := early.Admin().CreateTopic(t.Context(), "texts", client.TopicSpec{Partitions: 1})
	require.NoError(t, err)
	b.Overload(10, 100, time.Minute)
	for _, c := range []*client.Client{early, b.Connect(t, client.WithClientOverloadPolicy(client.OverloadFail))} {
		_, first := c.Publish(t.Context(), "texts", client.Record{})
		_, second := c.Publish(t.Context(), "texts", client.Record{}) // the trickle admits at most one of the two
		require.ErrorIs(t, errors.Join(first, second), client.ErrOverloaded)
		_, err = c.Publish(t.Context(), "texts", client.Record{Priority: client.AtPriority(0)})
		require.NoError(t, err)
	}
	b.EndOverload()
	_, err = early.Publish(t.Context(), "texts", client.Record{})
	require.NoError(t, err)
}
