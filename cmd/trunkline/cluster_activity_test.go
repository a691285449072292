package main

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/protocol"
)

// TestQuartersNameMissingBrokers: counts that are too low look like a quiet day.
func TestQuartersNameMissingBrokers(t *testing.T) {
	below := func(quarters ...client.Quarter) []string {
		var out strings.Builder
		require.NoError(t, printQuarters(&out, quarters))
		return strings.Split(strings.TrimSpace(out.String()), "\n")[1+len(quarters):]
	}
	require.Empty(t, below(client.Quarter{}))
	require.Equal(t, []string{"* broker 2 was not running in 1 interval", "* broker 3 did not respond, so it is missing from all counts"},
		below(client.Quarter{Missing: []protocol.BrokerID{2, 3}}, client.Quarter{Missing: []protocol.BrokerID{3}}))
}
