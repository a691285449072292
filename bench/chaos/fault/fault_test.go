package fault

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/bench/testbed"
	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/localcluster"
	"github.com/trunkline/trunkline/protocol"
)

func TestReplicasAreSpreadEvenly(t *testing.T) {
	topicOf := func(partitions ...[]protocol.BrokerID) client.Topic {
		t := client.Topic{Name: "t"}
		for _, replicas := range partitions {
			t.Partitions = append(t.Partitions, client.TopicPartition{Replicas: replicas})
		}
		return t
	}
	brokers := []localcluster.Broker{{ID: 1}, {ID: 2}, {ID: 4}}
	left, right, single := topicOf([]protocol.BrokerID{1, 2}), topicOf([]protocol.BrokerID{4, 1}), topicOf([]protocol.BrokerID{4})
	require.NoError(t, spreadOver([]client.Topic{left, right}, brokers))
	require.ErrorContains(t, spreadOver([]client.Topic{left, left}, brokers), "map[1:2 2:2 4:0]")
	require.NoError(t, spreadOver([]client.Topic{left, left, single}, brokers), "topics are counted together")
	require.ErrorContains(t, spreadOver([]client.Topic{topicOf([]protocol.BrokerID{1, 3})}, brokers), "broker 3, which is gone")

	topics := []client.Topic{left, right, single}
	require.EqualValues(t, 1, LedBy(topics, 4), "the one without another replica")
	require.EqualValues(t, 2, LedBy(topics, 1, 4))
	require.EqualValues(t, 3, LedBy(topics, 1, 2, 4))
}

func TestLogsOfBrokersThatLeftAreRead(t *testing.T) {
	dir := t.TempDir()
	for _, name := range []string{"left-3.log", "left-12.log", "other.log"} {
		require.NoError(t, os.WriteFile(filepath.Join(dir, name), nil, 0o600))
	}
	logs, err := LeftLogs(dir)
	require.NoError(t, err)
	require.Equal(t, []string{filepath.Join(dir, "left-12.log"), filepath.Join(dir, "left-3.log")}, logs)
}

func TestWaitsSayWhatDidNotHold(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		begun, notYet := time.Now(), errors.New("not yet")
		err := Within(t.Context(), time.Minute, func(ctx context.Context) error {
			if testbed.Sleep(ctx, 7*time.Second) != nil {
				return Final(errors.New("cut off, which tells nothing"))
			}
			return notYet
		})
		require.EqualError(t, err, "not within 1m0s: not yet")
		require.Equal(t, notYet, Await(t.Context(), func() error { return Final(notYet) }))
		require.Equal(t, time.Minute, time.Since(begun), "nobody waits after a final error")
	})
}
