package main

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestWorkSettlesByExitCode(t *testing.T) {
	brokerWithCalls(t)
	outputOf(t, "k a\nk b\nk c\n", "pub calls --key-field 1")
	const work = "work calls --subscription s "
	require.Equal(t, "k a\n", outputOf(t, "", work+"--count 1"))
	require.Equal(t, "k b\n", outputOf(t, "", work+"--count 1 -- cat"))
	for _, mistake := range []string{"--", "cat", "-- ./missing"} {
		_, _, err := command(t, "", strings.Fields(work+mistake)...)
		require.Error(t, err, mistake)
	}
	require.Contains(t, outputOf(t, "", "subscription policy calls s --min-delay 1ms --json"), `"lease_ms": 30000`)
	require.Empty(t, outputOf(t, "", work+"--count 1 -- false"))
	require.Equal(t, "k c\n", outputOf(t, "", work+"--count 1"), "the failed message is retried")
	require.Empty(t, outputOf(t, "", work+"--idle-exit 10ms"))
}
