package main

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client"
)

// TestDescribeWaitsForTheFirstElectionOnly: a partition that had a leader once and has none is told at once.
func TestDescribeWaitsForTheFirstElectionOnly(t *testing.T) {
	asked := 0
	d, err := describeAfterElection(t.Context(), func(context.Context, string) (*client.TopicDescription, error) {
		p := client.PartitionDescription{States: []client.ReplicaState{{Broker: 1}}}
		if asked++; asked == 3 {
			p.States[0].Epoch = 1
		}
		return &client.TopicDescription{Partitions: []client.PartitionDescription{p}}, nil
	}, "calls")
	require.NoError(t, err)
	require.Equal(t, 3, asked)
	require.Zero(t, d.Partitions[0].Leader)
}
