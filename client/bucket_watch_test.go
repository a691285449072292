package client_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/client/internal/fakebroker"
	"github.com/trunkline/trunkline/protocol/attr"
	"github.com/trunkline/trunkline/protocol/wire"
)

func watchedBucket(t *testing.T, partitions int, config wire.TopicConfig) (*fakebroker.Cluster, *client.Client, *client.Bucket) {
	fc := start(t, fakebroker.Config{})
	fc.CreateCompactedTopic("t", partitions, config)
	c := connect(t, fc)
	b, err := c.Bucket(within(t), "t")
	require.NoError(t, err)
	return fc, c, b
}

func watcherOf(t *testing.T, b *client.Bucket, opts ...client.WatchOption) *client.Watcher {
	t.Helper()
	w, err := b.Watch(within(t), opts...)
	require.NoError(t, err)
	return w
}

// expectEvents receives events that are given as "kind key=value", in any order.
func expectEvents(t *testing.T, w *client.Watcher, want ...string) {
	t.Helper()
	var got []string
	for range want {
		e, err := w.Next(within(t))
		require.NoError(t, err, "after %q", got)
		got = append(got, fmt.Sprintf("%s %s=%s%s", e.Kind, e.Key, e.Value, e.DeletedBy))
	}
	require.ElementsMatch(t, want, got)
}

func TestWatchReportsValuesThenChanges(t *testing.T) {
	simulate(t, func(t *testing.T) {
		fc, c, b := watchedBucket(t, 4, wire.TopicConfig{})
		publishPairs(t, c, "a=1", "b=1", "a=2", "c=1", "c", "d=", "$chunk/x=1", "$object/x=1")
		w, exact, changes := watcherOf(t, b), watcherOf(t, b, client.WithKeys(client.Key("b"))), watcherOf(t, b, client.ChangesOnly())
		expectEvents(t, w, "put a=2", "put b=1", "put d=")
		expectEvents(t, w, "caught-up =")
		expectEvents(t, exact, "put b=1", "caught-up =")

		fc.Kill(1)
		fc.FailOver(1)
		publishPairs(t, c, "a=3", "b", "$chunk/y=1")
		expectEvents(t, w, "put a=3", "delete b=")
		expectEvents(t, changes, "put a=3", "delete b=")
		expectEvents(t, exact, "delete b=")

		revision, err := b.Put(within(t), "e", []byte("1"), client.WithTTL(time.Second))
		require.NoError(t, err)
		e, err := w.Next(within(t))
		require.NoError(t, err)
		require.Equal(t, revision, e.Revision)
		require.Equal(t, e.Time.Add(time.Second), e.ExpiresAt)
		expectEvents(t, w, "delete e=ttl")

		require.NoError(t, b.Close(within(t)))
		_, err = w.Next(within(t))
		require.ErrorIs(t, err, client.ErrClosed)
	})
}

func TestWatchResetsAfterMissingADeletion(t *testing.T) {
	for name, opts := range map[string][]client.WatchOption{"leader": nil, "nearest": {client.FromNearestReplica()}} {
		runSimulated(t, name, func(t *testing.T) {
			_, c, b := watchedBucket(t, 2, wire.TopicConfig{CompactionLagMillis: 1000, TombstoneMillis: 2000})
			publishPairs(t, c, "a=1", "b=1", "c=1", "d=1")
			w := watcherOf(t, b, opts...)
			expectEvents(t, w, "put a=1", "put b=1", "put c=1", "put d=1", "caught-up =")

			old := append([]client.WatchOption{client.ResumeFrom(w.Position())}, opts...)
			publishPairs(t, c, "a")
			expectEvents(t, w, "delete a=")
			time.Sleep(15 * time.Second)
			recent := append([]client.WatchOption{client.ResumeFrom(w.Position())}, opts...)
			var others []*client.Watcher // the later ones begin on the same stream as w, and must not be reset with it
			for range 10 {
				others = append(others, watcherOf(t, b, recent...))
			}
			w = watcherOf(t, b, old...)
			for _, other := range others {
				expectEvents(t, other, "caught-up =")
			}
			expectEvents(t, w, "reset =")
			expectEvents(t, w, "put b=1", "put c=1", "put d=1")
			expectEvents(t, w, "caught-up =")
			publishPairs(t, c, "b")
			expectEvents(t, w, "delete b=")
		})
	}
}

func TestAReceivedMessageHasNoCondition(t *testing.T) {
	simulate(t, func(t *testing.T) {
		_, c, b := watchedBucket(t, 1, wire.TopicConfig{})
		s, err := b.NewSession()
		require.NoError(t, err)
		_, err = b.Create(within(t), "a", []byte("1"), client.WithSession(s))
		require.NoError(t, err)
		r := readerOf(t, c)
		m := expectPairs(t, r, "0:a=1")[0]
		for _, h := range m.Headers {
			require.NotContains(t, []string{attr.IfRevision, attr.Lease}, h.Key)
		}
		_, err = c.Publish(within(t), "t", m.Record)
		require.NoError(t, err)
		expectPairs(t, r, "1:a=1")
	})
}
