package client_test

import (
	"context"
	"encoding/json"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/client/internal/fakebroker"
	"github.com/trunkline/trunkline/protocol"
)

// TestClientPublish: one producer serves all calls, and another one a topic that gets the name.
func TestClientPublish(t *testing.T) {
	simulate(t, func(t *testing.T) {
		fc := start(t, fakebroker.Config{Nodes: 1})
		c := connect(t, fc)
		_, err := c.Publish(within(t), "t", record(0, 0))
		require.ErrorIs(t, err, client.ErrTopicNotFound)
		var pe *client.PublishError
		require.ErrorAs(t, err, &pe)
		require.Equal(t, client.NotAppended, pe.Outcome)
		for range 3 {
			_, err := c.Admin().EnsureTopic(within(t), "t", client.TopicSpec{})
			require.NoError(t, err)
			var wg sync.WaitGroup
			for range 5 {
				wg.Go(func() {
					_, err := c.Publish(within(t), "t", record(0, 0))
					if err != nil {
						t.Error(err)
					}
				})
			}
			wg.Wait()
			require.Len(t, fc.Log("t", 0), 5)
			require.NoError(t, c.Admin().DeleteTopic(within(t), "t"))
		}
	})
}

// TestEnsureTopic: one that exists stays as it is.
func TestEnsureTopic(t *testing.T) {
	simulate(t, func(t *testing.T) {
		fc := start(t, fakebroker.Config{Nodes: 1})
		a := connect(t, fc).Admin()
		made, err := a.EnsureTopic(within(t), "t", client.TopicSpec{Partitions: 3})
		require.NoError(t, err)
		require.Len(t, made.Partitions, 3)
		again, err := a.EnsureTopic(within(t), "t", client.TopicSpec{Partitions: 5})
		require.NoError(t, err)
		require.Equal(t, made.ID, again.ID)
		require.Len(t, again.Partitions, 3)
		_, err = a.EnsureTopic(within(t), "no name", client.TopicSpec{})
		require.ErrorIs(t, err, client.ErrInvalidName)
	})
}

// TestLag counts what is not acknowledged.
func TestLag(t *testing.T) {
	simulate(t, func(t *testing.T) {
		_, c, _ := filled(t, 2, 5)
		s, err := c.Subscribe(within(t), "t", "s")
		require.NoError(t, err)
		for _, m := range receive(t, s, 10) {
			if m.Partition == 0 || m.Offset == 0 {
				require.NoError(t, s.Ack(m))
			}
		}
		require.NoError(t, s.Commit(within(t)))
		lag, err := c.Admin().Lag(within(t), "t")
		require.NoError(t, err)
		require.Len(t, lag, 1)
		require.Equal(t, "s", lag[0].Subscription)
		require.Equal(t, uint64(4), lag[0].Records)
		require.Equal(t, 2, lag[0].Active)
		require.Positive(t, lag[0].Oldest)
		require.Equal(t, []string{s.Consumer()}, lag[0].Consumers)
		require.Equal(t, client.PartitionLag{Partition: 1, Cursor: 1, End: 5, Active: s.Consumer(), Oldest: lag[0].Oldest}, lag[0].Partitions[1])
	})
}

// TestLagWaitsForNewLeaders: who asks in the moment in which a broker died gets a whole answer.
func TestLagWaitsForNewLeaders(t *testing.T) {
	simulate(t, func(t *testing.T) {
		fc, c, _ := filled(t, 3, 5)
		s, err := c.Subscribe(within(t), "t", "s", client.StartAt(client.Latest()))
		require.NoError(t, err)
		require.NoError(t, s.Close(within(t)))
		dead := fc.Leader("t", 0)
		fc.Kill(dead)
		time.AfterFunc(300*time.Millisecond, func() { fc.FailOver(dead) })
		lag, err := c.Admin().Lag(within(t), "t")
		require.NoError(t, err)
		require.Len(t, lag, 1)
		require.Len(t, lag[0].Partitions, 3)
	})
}

// TestRequestTimeout bounds what has no deadline of its own.
func TestRequestTimeout(t *testing.T) {
	simulate(t, func(t *testing.T) {
		fc := start(t, fakebroker.Config{Nodes: 1})
		c := connect(t, fc, client.WithRequestTimeout(100*time.Millisecond))
		fc.Stop(1)
		_, err := c.Admin().CreateTopic(context.Background(), "t", client.TopicSpec{})
		require.ErrorIs(t, err, context.DeadlineExceeded)
		_, err = c.Producer(context.Background(), "t")
		require.ErrorIs(t, err, context.DeadlineExceeded)
		fc.Continue(1)
	})
}

// TestConnectFromEnv reads the file that TRUNKLINE_CONTEXT names.
func TestConnectFromEnv(t *testing.T) {
	simulate(t, func(t *testing.T) {
		t.Setenv("TRUNKLINE_CONTEXT", "")
		_, err := client.ConnectFromEnv(within(t))
		require.ErrorContains(t, err, "TRUNKLINE_CONTEXT")
		fc := start(t, fakebroker.Config{Nodes: 1})
		dir := t.TempDir()
		text, err := json.Marshal(client.ContextFile{Brokers: fc.Addrs(), CA: "ca.pem"})
		require.NoError(t, err)
		require.NoError(t, os.WriteFile(filepath.Join(dir, "ca.pem"), fc.CA(), 0o600))
		require.NoError(t, os.WriteFile(filepath.Join(dir, "context.json"), text, 0o600))
		t.Setenv("TRUNKLINE_CONTEXT", filepath.Join(dir, "context.json"))
		c, err := client.ConnectFromEnv(within(t), client.WithName("x"))
		require.NoError(t, err)
		require.Equal(t, protocol.BrokerID(1), c.Brokers()[0].ID)
		require.NoError(t, c.Close(within(t)))
	})
}
