package queue

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// TestLeaderlessPartitionBecomesShared covers a partition that had no leader when the first worker connected. It gets
// the worker's start position and policy.
func TestLeaderlessPartitionBecomesShared(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1)
		p := c.partitions[0]
		c.publish(0, text("k", "done"), text("k", "a"), text("k", "b"))
		_, err := p.Do(t.Context(), state.CursorOpen("work", 1))
		require.NoError(t, err)
		p.Lose()
		w := c.worker(9, &wire.Policy{Ordered: true})
		p.Lead()
		c.m.BecameLeader(protocol.TopicPartition{Topic: topic})
		require.Equal(t, []string{"a"}, values(w.next(1)))
		w.expectNone(time.Second)
	})
}

// TestPartitionThatRefusesAtFirst is asked again: the workers will not.
func TestPartitionThatRefusesAtFirst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1)
		p := c.partitions[0]
		c.publish(0, text("", "a"))
		p.Lose()
		w := c.worker(1, nil)
		p.Lead()
		p.FailWith(func(string) error { return protocol.Errorf(protocol.CodeOverloaded, "busy") })
		c.m.BecameLeader(protocol.TopicPartition{Topic: topic})
		w.expectNone(time.Second)
		p.FailWith(func(string) error { return nil })
		require.Equal(t, []string{"a"}, values(w.next(1)))
	})
}

// TestWorkerThatComesDuringAChange has a subscription that was made exclusive, or deleted, in that moment.
func TestWorkerThatComesDuringAChange(t *testing.T) {
	for _, change := range []state.Op{state.QueueClose("work"), state.CursorDelete("work")} {
		c := newCluster(t, 1)
		w := c.worker(1, nil)
		_, err := c.partitions[0].Do(t.Context(), change)
		require.NoError(t, err)
		c.m.Reload(protocol.TopicPartition{Topic: topic}, "work")
		c.publish(0, text("", "a"))
		require.Equal(t, "a", w.next(1)[0].value)
	}
}
