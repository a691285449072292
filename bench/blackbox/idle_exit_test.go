package blackbox

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/protocol"
)

// TestIdleExitFailsForUnopenedPartitions gives a connection fewer streams than the topic has partitions. The idle time
// is shorter than both the broker's assignment and the wait for a stream.
func TestIdleExitFailsForUnopenedPartitions(t *testing.T) {
	e := up(t, 1, map[string]string{"limits.max_streams": "8"})
	e.createTopic(t, "big", 10, 1)
	for p := range protocol.Partition(10) {
		e.leader(t, "big", p) // or the commands would rightly report a partition without a leader
	}
	for _, args := range [][]string{{"sub", "big", "--subscription", "s"}, {"read", "big"}} {
		t.Run(args[0], func(t *testing.T) {
			t.Parallel()
			_, stderr, err := e.cli(t, "", append(args, "--idle-exit", "1ms")...)
			require.Error(t, err)
			warnings, failure, _ := strings.Cut(stderr, "trunkline: no record arrived")
			require.Contains(t, failure, "could not be opened")
			require.Contains(t, failure, "limits.max_streams")
			require.Equal(t, 1, strings.Count(warnings, "\n"), stderr)
		})
	}
}
