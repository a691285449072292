package broker

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/cluster/meta"
	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/client/archive"
	"github.com/trunkline/trunkline/protocol"
)

// receiveKey subscribes, and returns the key of the first message.
func (s *sharedTopic) receiveKey(c *client.Client, topic, name string, opts ...client.SubscribeOption) (string, error) {
	ctx, cancel := context.WithTimeout(s.Context(), time.Minute)
	defer cancel()
	sub, err := c.Subscribe(ctx, topic, name, opts...)
	if err != nil {
		return "", err
	}
	defer func() { _ = sub.Close(ctx) }() // it repeats a refusal
	m, err := sub.Receive(ctx)
	if err != nil {
		return "", err
	}
	return string(m.Key), nil
}

func (s *sharedTopic) publishKeys(topic string, keys ...string) {
	for _, key := range keys {
		_, err := s.operator.Publish(s.Context(), topic, client.Record{Key: []byte(key), Value: []byte("v")})
		require.NoError(s, err)
	}
}

func (s *sharedTopic) filter(topic, name string) client.SubscriptionFilter {
	time.Sleep(time.Second)
	lags, err := s.native.Lag(s.Context(), topic)
	require.NoError(s, err)
	for _, l := range lags {
		if l.Subscription == name {
			return l.Filter
		}
	}
	return "(missing)"
}

func prefixed(prefix string) client.KeysOption { return client.WithKeys(client.KeyPrefix(prefix)) }

func TestASubscriptionRefusesAnotherFilter(t *testing.T) {
	simulateSharedTopic(t, 3, meta.LevelRelease05, func(s *sharedTopic) {
		ctx := s.Context()
		s.publishKeys("calls", "eu/1", "us/1")
		require.NoError(s, s.subscribe(s.operator, "all"))
		_, err := s.receiveKey(s.operator, "calls", "all", prefixed("eu/"))
		require.ErrorContains(s, err, "trunkline subscription filter calls all")
		_, err = s.operator.Worker(ctx, "calls", "all", client.StartAt(client.Latest()), client.WithPolicy(client.JobPolicy{KeyPattern: "eu/#"}))
		require.ErrorContains(s, err, "--key-pattern")

		key, err := s.receiveKey(s.operator, "calls", "eu", prefixed("eu/"))
		require.NoError(s, err)
		require.Equal(s, "eu/1", key)
		_, err = s.native.AlterTopic(ctx, "calls", client.TopicChange{Partitions: new(4)})
		require.NoError(s, err)
		require.EqualValues(s, `prefix "eu/"`, s.filter("calls", "eu"))
		_, err = s.receiveKey(s.operator, "calls", "eu", prefixed("us/"))
		require.ErrorIs(s, err, protocol.ErrInvalidRequest)
		_, err = s.receiveKey(s.operator, "calls", "eu")
		require.ErrorIs(s, err, protocol.ErrInvalidRequest)
		require.ErrorIs(s, s.work(s.operator, "eu"), protocol.ErrInvalidRequest)

		dir := s.TempDir()
		_, err = archive.Export(ctx, s.operator, "calls", dir, archive.ExportOptions{})
		require.NoError(s, err)
		_, err = archive.Import(ctx, s.operator, dir, archive.ImportOptions{Topic: "copy", Subscriptions: true})
		require.NoError(s, err)
		require.EqualValues(s, `prefix "eu/"`, s.filter("copy", "eu"))

		running, err := s.operator.Subscribe(ctx, "calls", "eu", prefixed("eu/"), client.StartAt(client.Latest()))
		require.NoError(s, err)
		stranger := s.app("stranger", consumes("copy", ""))
		require.ErrorIs(s, stranger.Admin().SetSubscriptionFilter(ctx, "calls", "eu", ""), client.ErrTopicNotFound)
		require.NoError(s, s.native.SetSubscriptionFilter(ctx, "calls", "eu", client.FilterOf(client.KeyPrefix("us/"))))
		time.Sleep(5 * time.Second)
		_, err = running.Receive(ctx)
		require.ErrorIs(s, err, protocol.ErrInvalidRequest)
		_ = running.Close(ctx) // it repeats the refusal

		require.NoError(s, s.delete(s.operator, "eu"))
		require.NoError(s, s.subscribe(s.operator, "eu"), "the filter ends with its subscription")
	})
}

func TestRightsCountAsAFilter(t *testing.T) {
	simulateSharedTopic(t, 1, meta.LevelRelease05, func(s *sharedTopic) {
		s.publishKeys("calls", "eu/1", "us/1")
		may := func(prefix string) client.Rule {
			return client.Rule{Role: protocol.RoleConsume, Topics: "calls", Subscription: "app.calls", KeyPrefix: prefix}
		}
		app := s.app("app", may("eu/"))
		key, err := s.receiveKey(app, "calls", "app.calls", prefixed(""))
		require.NoError(s, err)
		require.Equal(s, "eu/1", key)
		require.EqualValues(s, `prefix "eu/"`, s.filter("calls", "app.calls"))
		s.grant("app", may("us/"))
		_, err = s.receiveKey(app, "calls", "app.calls", prefixed(""))
		require.ErrorContains(s, err, `select prefix "eu/", prefix "us/"`)
		_, err = s.receiveKey(app, "calls", "app.calls", prefixed("eu/"))
		require.NoError(s, err)
	})
}

func TestFinalisingStoresTheFiltersOfConnectedConsumers(t *testing.T) {
	simulateSharedTopic(t, 1, meta.LevelSafeguards, func(s *sharedTopic) {
		ctx := s.Context()
		s.publishKeys("calls", "eu/1")
		cfg := upTo(s.b.cfg, meta.LevelRelease05)
		s.p.close(1)
		s.b = s.p.open(cfg)
		s.p.await("it serves", s.p.ready)
		_, err := s.receiveKey(s.operator, "calls", "offline", prefixed("eu/"))
		require.NoError(s, err)
		running, err := s.operator.Subscribe(ctx, "calls", "running", prefixed("eu/"), client.StartAt(client.Latest()))
		require.NoError(s, err)
		require.Empty(s, s.filter("calls", "running"))

		_, err = s.native.RaiseLevel(ctx, meta.LevelRelease05)
		require.NoError(s, err)
		require.EqualValues(s, `prefix "eu/"`, s.filter("calls", "running"))
		s.publishKeys("calls", "eu/2")
		_, err = running.Receive(ctx)
		require.NoError(s, err)

		_, err = s.receiveKey(s.operator, "calls", "offline", prefixed("eu/"))
		require.ErrorContains(s, err, "trunkline subscription filter calls offline")
		require.NoError(s, s.native.SetSubscriptionFilter(ctx, "calls", "offline", `prefix "eu/"`))
		cfg = s.b.cfg
		s.p.close(1)
		s.b = s.p.open(cfg)
		s.p.await("it serves", s.p.ready)
		_, err = s.receiveKey(s.operator, "calls", "offline", prefixed("eu/"))
		require.NoError(s, err)
	})
}

// eventsUntilCaughtUp returns a watcher's next events.
func (s *sharedTopic) eventsUntilCaughtUp(w *client.Watcher) string {
	ctx, cancel := context.WithTimeout(s.Context(), time.Minute)
	defer cancel()
	var events []string
	for {
		e, err := w.Next(ctx)
		require.NoError(s, err)
		if e.Kind == client.WatchCaughtUp {
			return strings.Join(events, ", ")
		}
		events = append(events, strings.TrimSpace(e.Kind.String()+" "+e.Key))
	}
}

func (s *sharedTopic) watch(c *client.Client, position string) *client.Watcher {
	b, err := c.Bucket(s.Context(), "config")
	require.NoError(s, err)
	w, err := b.Watch(s.Context(), client.ResumeFrom(position))
	require.NoError(s, err)
	return w
}

func (s *sharedTopic) createConfig(keys ...string) {
	_, err := s.native.CreateBucket(s.Context(), "config", client.BucketSpec{})
	require.NoError(s, err)
	s.publishKeys("config", keys...)
}

func TestAWatchSeesTheKeysOfANewRight(t *testing.T) {
	simulateSharedTopic(t, 3, meta.LevelSafeguards, func(s *sharedTopic) {
		s.createConfig("eu/1", "us/1")
		gateway := s.app("gateway", client.Rule{Role: protocol.RoleConsume, Topics: "config", KeyPrefix: "eu/"})
		w := s.watch(gateway, "")
		require.Equal(s, "put eu/1", s.eventsUntilCaughtUp(w))
		position := w.Position()
		s.grant("gateway", consumes("calls", ""))
		require.Empty(s, s.eventsUntilCaughtUp(s.watch(gateway, position)), "rights on other topics do not matter")

		for _, wider := range []string{"us/", ""} {
			s.grant("gateway", client.Rule{Role: protocol.RoleConsume, Topics: "config", KeyPrefix: wider})
			require.Equal(s, "reset, put eu/1, put us/1", s.eventsUntilCaughtUp(w))
			require.Equal(s, "reset, put eu/1, put us/1", s.eventsUntilCaughtUp(s.watch(gateway, position)))
		}
	})
}

func TestABucketMovesToAnotherCluster(t *testing.T) {
	dir := t.TempDir()
	var position string
	simulateSharedTopic(t, 1, meta.LevelRelease05, func(s *sharedTopic) {
		s.createConfig("a", "a", "a", "b")
		w := s.watch(s.operator, "")
		s.eventsUntilCaughtUp(w)
		position = w.Position()
		_, err := archive.Export(s.Context(), s.operator, "config", dir, archive.ExportOptions{})
		require.NoError(s, err)
	})
	simulateSharedTopic(t, 3, meta.LevelRelease05, func(s *sharedTopic) {
		ctx := s.Context()
		for range 2 { // a repeat changes nothing
			_, err := archive.Import(ctx, s.operator, dir, archive.ImportOptions{})
			require.NoError(s, err)
		}
		require.Equal(s, "reset, put a, put b", s.eventsUntilCaughtUp(s.watch(s.operator, position)))
		b, err := s.operator.Bucket(ctx, "config")
		require.NoError(s, err)
		revision, err := b.Put(ctx, "c", []byte("v"))
		require.NoError(s, err)
		require.EqualValues(s, 75_000_000_001, revision)
	})
}
