package main

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/spf13/cobra"
	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/protocol"
)

func TestClusterRecoverStatesTheLossesAndAsks(t *testing.T) {
	losses := client.ClusterRecovery{Partitions: []client.RecoveredPartition{
		{Broker: 1}, {Topic: "calls", Broker: 2, Next: 17, LastAppend: time.Unix(60, 0)}, {Topic: "solo", Broker: 3, Empty: true},
	}}
	for _, tc := range []struct {
		majorityRecovery
		plan         client.ClusterRecovery
		answer, says string
		recovers     bool
	}{
		{majorityRecovery{dryRun: true, yes: true}, losses, "", "from offset 17 on, published after 1970-01-01T00:01:00Z", false},
		{majorityRecovery{}, losses, "n\n", "EVERYTHING", false},
		{majorityRecovery{}, losses, "y\n", "(metadata)", true},
		{majorityRecovery{yes: true}, client.ClusterRecovery{}, "", "Nothing needs to be recovered", false},
		{majorityRecovery{yes: true}, client.ClusterRecovery{Resumed: true}, "", "was interrupted", true},
		{majorityRecovery{}, client.ClusterRecovery{Partitions: losses.Partitions, Archived: time.Unix(90, 0)}, "y\n", "state of 1970-01-01T00:01:30", true},
	} {
		var out strings.Builder
		cmd, recovered := new(cobra.Command), false
		cmd.SetContext(t.Context())
		cmd.SetIn(strings.NewReader(tc.answer))
		cmd.SetOut(&out)
		cmd.SetErr(&out)
		tc.lost = []protocol.BrokerID{4, 5}
		tc.call = func(_ context.Context, _ []protocol.BrokerID, o client.RecoverOptions) (*client.ClusterRecovery, error) {
			recovered = recovered || !o.DryRun
			require.Equal(t, !o.DryRun && !tc.plan.Archived.IsZero(), o.Source == "archive")
			return &tc.plan, nil
		}
		require.Equal(t, tc.answer == "n\n", tc.run(cmd) != nil, tc.says)
		require.Contains(t, out.String(), tc.says)
		require.Equal(t, tc.recovers, recovered, tc.says)
	}
}
