package queue

import (
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/internal/state"
	"github.com/trunkline/trunkline/protocol"
)

func TestSkipToKeepsFinishedMessages(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1)
		c.publish(0, text("", "a"), text("", "b"), text("", "c"), text("", "d"), text("", "e"))
		p := c.partitions[0]
		finish := state.Step{Number: 1, Changes: []state.Change{
			{Kind: state.End, From: 1, Count: 2, Outcome: state.Done}, {Kind: state.End, From: 4, Count: 1, Outcome: state.Done},
		}}
		for _, o := range []state.Op{state.QueueOpen("work", 0, nil), state.QueueStep("work", &finish)} {
			_, err := p.Do(t.Context(), o)
			require.NoError(t, err)
		}
		for range 2 { // a repeat changes nothing
			cursor, err := c.m.SkipTo(t.Context(), protocol.TopicPartition{Topic: topic}, "work", 1)
			require.NoError(t, err)
			require.EqualValues(t, 3, cursor)
			q, _ := p.Queue("work")
			require.True(t, q.Final(4))
		}
	})
}
