package main

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client"
)

func TestPolicyChangesOnlyWhatIsGiven(t *testing.T) {
	cmd := subscriptionPolicy(new(string))
	policy := client.JobPolicy{Lease: time.Minute, Ordered: true, DeadLetterTopic: "dead"}
	require.NoError(t, cmd.ParseFlags([]string{"--json"}))
	require.False(t, mergePolicy(cmd, &policy, client.JobPolicy{}))
	require.NoError(t, cmd.ParseFlags([]string{"--ordered=false", "--max-attempts=5"}))
	require.True(t, mergePolicy(cmd, &policy, client.JobPolicy{MaxAttempts: 5}))
	require.Equal(t, client.JobPolicy{Lease: time.Minute, MaxAttempts: 5, DeadLetterTopic: "dead"}, policy)
}
