package client_test

import (
	"context"
	"fmt"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/client/internal/fakebroker"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

func roomWatcher(t *testing.T, b *client.Bucket, room int) *client.Watcher {
	return watcherOf(t, b, client.WithKeys(client.KeyPrefix(fmt.Sprint("room/", room, "/"))))
}

func TestWatchesShareStreams(t *testing.T) {
	for name, tc := range map[string]struct {
		watches  int
		streams  int64
		oneByOne bool
	}{"at once": {watches: 10_000}, "one by one with few streams": {watches: 40, streams: 72, oneByOne: true}} {
		runSimulated(t, name, func(t *testing.T) {
			if testing.Short() {
				tc.watches = min(tc.watches, 500)
			}
			fc := start(t, fakebroker.Config{Nodes: 1, MaxStreams: tc.streams})
			fc.CreateCompactedTopic("t", 16, wire.TopicConfig{})
			c := connect(t, fc)
			b, err := c.Bucket(within(t), "t")
			require.NoError(t, err)
			watchers, records := make([]*client.Watcher, tc.watches), make([]client.Record, tc.watches)
			for i := range watchers {
				watchers[i], records[i] = roomWatcher(t, b, i), client.Record{Key: fmt.Append(nil, "room/", i, "/ann"), Value: []byte("1")}
				if tc.oneByOne {
					expectEvents(t, watchers[i], "caught-up =")
				}
			}
			for i := 0; i < len(watchers) && !tc.oneByOne; i++ {
				expectEvents(t, watchers[i], "caught-up =")
			}
			fc.DropConns(1)
			require.NoError(t, c.PublishAll(within(t), "t", records...).FirstErr())
			for i, w := range watchers {
				expectEvents(t, w, fmt.Sprint("put room/", i, "/ann=1"))
			}
		})
	}
}

func TestSlowWatchersDelayNoOtherAndLoseNothing(t *testing.T) {
	simulate(t, func(t *testing.T) {
		_, _, b := watchedBucket(t, 1, wire.TopicConfig{})
		var watchers []*client.Watcher
		for i := range 12 {
			watchers = append(watchers, watcherOf(t, b))
			expectEvents(t, watchers[i], "caught-up =")
		}
		expectKeys := func(w *client.Watcher, from, to int) {
			for i := from; i < to; i++ {
				e, err := w.Next(within(t))
				require.NoError(t, err)
				require.Equal(t, strconv.Itoa(i), e.Key)
			}
		}
		const keys = 60
		for i := range keys {
			_, err := b.Put(within(t), strconv.Itoa(i), make([]byte, 32<<10))
			require.NoError(t, err)
			expectKeys(watchers[0], i, i+1)
		}
		for _, w := range watchers[1:] { // each starts to catch up, and stops again
			expectKeys(w, 0, 12)
		}
		expectKeys(watcherOf(t, b), 0, keys)
		for _, w := range watchers[1:] {
			expectKeys(w, 12, keys)
		}
	})
}

func TestReadersLeaveStreamsForOtherCalls(t *testing.T) {
	simulate(t, func(t *testing.T) {
		fc := start(t, fakebroker.Config{Nodes: 1, MaxStreams: 16})
		fc.CreateTopic("t", 1)
		c := connect(t, fc)
		first := readerOf(t, c, client.StartAt(client.Latest()))
		for range 20 {
			readerOf(t, c)
		}
		time.Sleep(time.Second)
		publishPairs(t, c, "a=1")
		expectPairs(t, first, "0:a=1")
		require.False(t, first.Stale())
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err := c.Reader(ctx, "t", client.StartAt(client.Latest()))
		require.ErrorContains(t, err, "limits.max_streams")
	})
}

func TestWatchSaysWhenItIsStale(t *testing.T) {
	simulate(t, func(t *testing.T) {
		fc, c, b := watchedBucket(t, 1, wire.TopicConfig{})
		w, leader := watcherOf(t, b), fc.Leader("t", 0)
		expectEvents(t, w, "caught-up =")
		fc.Kill(leader)
		expectEvents(t, w, "stale =")
		fc.FailOver(leader)
		expectEvents(t, w, "current =")
		publishPairs(t, c, "a=1")
		expectEvents(t, w, "put a=1")
	})
}

func TestWatchResumesAfterEveryEvent(t *testing.T) {
	simulate(t, func(t *testing.T) {
		_, c, b := watchedBucket(t, 3, wire.TopicConfig{})
		var position string
		events := func() (got []string) {
			for range 20 {
				w := watcherOf(t, b, client.ResumeFrom(position))
				time.Sleep(time.Second) // the position must not cover what is only buffered
				e, err := w.Next(within(t))
				require.NoError(t, err)
				require.NoError(t, w.Close(within(t)))
				if position = w.Position(); e.Kind == client.WatchCaughtUp {
					break
				}
				got = append(got, fmt.Sprintf("%s %s=%s", e.Kind, e.Key, e.Value))
			}
			return got
		}
		publishPairs(t, c, "a=1", "b=1", "c=1", "d=1", "e=1", "a=2", "e")
		require.ElementsMatch(t, []string{"put a=2", "put b=1", "put c=1", "put d=1"}, events())
		publishPairs(t, c, "a=3", "b", "a=4")
		require.ElementsMatch(t, []string{"put a=3", "delete b=", "put a=4"}, events())

		for _, opts := range [][]client.WatchOption{
			{client.ResumeFrom("17")}, {client.ResumeFrom(position[:len(position)-4])},
			{client.ResumeFrom(position), client.WithKeys(client.Key("a"))},
		} {
			_, err := b.Watch(within(t), opts...)
			require.Equal(t, protocol.CodeInvalidRequest, wire.ErrorFrom(err).Code)
		}
	})
}

func TestWatchOfARecreatedBucketResumesWithAReset(t *testing.T) {
	simulate(t, func(t *testing.T) {
		fc, c, b := watchedBucket(t, 1, wire.TopicConfig{})
		publishPairs(t, c, "a=1")
		w := watcherOf(t, b)
		expectEvents(t, w, "put a=1", "caught-up =")
		fc.DeleteTopic("t")
		_, err := w.Next(within(t))
		require.ErrorIs(t, err, client.ErrTopicNotFound)
		fc.CreateCompactedTopic("t", 1, wire.TopicConfig{})
		c = connect(t, fc)
		publishPairs(t, c, "b=1")
		b, err = c.Bucket(within(t), "t")
		require.NoError(t, err)
		unread := watcherOf(t, b, client.ResumeFrom(w.Position()))
		expectEvents(t, watcherOf(t, b, client.ResumeFrom(unread.Position())), "reset =", "put b=1", "caught-up =")
	})
}

func TestWatchResetsWhenItsPartitionLosesRecords(t *testing.T) {
	simulate(t, func(t *testing.T) {
		_, c, b := watchedBucket(t, 1, wire.TopicConfig{})
		publishPairs(t, c, "a=1", "b=1")
		w := watcherOf(t, b)
		expectEvents(t, w, "put a=1", "put b=1", "caught-up =")
		_, c, restored := watchedBucket(t, 1, wire.TopicConfig{})
		publishPairs(t, c, "a=1")
		expectEvents(t, watcherOf(t, restored, client.ResumeFrom(w.Position())), "reset =", "put a=1", "caught-up =")
	})
}

func TestAForbiddenWatchEndsNoOther(t *testing.T) {
	simulate(t, func(t *testing.T) {
		fc := start(t, fakebroker.Config{})
		fc.CreateCompactedTopic("t", 2, wire.TopicConfig{})
		fc.Govern(wire.Rule{Role: protocol.RoleConsume, Topics: "t", KeyPrefix: "room/1"})
		b, err := connect(t, fc).Bucket(within(t), "t")
		require.NoError(t, err)
		var watchers []*client.Watcher
		for i := range 20 {
			watchers = append(watchers, roomWatcher(t, b, 10+i))
		}
		for i := range 10 {
			_, err := watchers[10+i].Next(within(t))
			require.ErrorIs(t, err, client.ErrForbidden)
			expectEvents(t, watchers[i], "caught-up =")
		}
	})
}

func TestWatchFollowsAddedPartitions(t *testing.T) {
	simulate(t, func(t *testing.T) {
		fc, c, b := watchedBucket(t, 1, wire.TopicConfig{LogCompaction: true})
		w, changes := watcherOf(t, b), watcherOf(t, b, client.ChangesOnly(), client.WithKeys(client.Key("a")))
		expectEvents(t, w, "caught-up =")
		fc.AddPartitions("t", 3)
		time.Sleep(time.Second)
		publishPairs(t, c, "a=1", "b=1", "c=1", "d=1")
		expectEvents(t, w, "put a=1", "put b=1", "put c=1", "put d=1")
		expectEvents(t, changes, "put a=1")
		expectEvents(t, watcherOf(t, b, client.ResumeFrom(w.Position())), "caught-up =")
	})
}
