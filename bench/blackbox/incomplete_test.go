package blackbox

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"
)

// TestWhatCannotComeIsTold: a script that reads until nothing comes does not take a part for the whole.
func TestWhatCannotComeIsTold(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	e := up(t, 3, nil)
	e.createTopic(t, "calls", 3, 1)
	_, errs, err := e.cli(t, "a\nb\nc\nd\ne\nf\n", "pub", "calls", "--key-field", "1")
	require.NoError(t, err, errs)
	down := e.leader(t, "calls", 1)
	require.NoError(t, e.Kill(t.Context(), down))
	missing := fmt.Sprintf("partition 1 has no leader, no answer from broker %d\n", down)
	for _, command := range [][]string{{"sub", "calls", "--subscription", "s"}, {"read", "calls", "--stop-at-end"}} {
		_, errs, err = e.cli(t, "", append(command, "--idle-exit", "500ms")...)
		require.Error(t, err)
		require.Equal(t, "trunkline: no record arrived for 500ms, but there may be more: "+missing, errs)
	}
	out, errs, err := e.cli(t, "", "topic", "describe", "calls")
	require.Error(t, err)
	require.Regexp(t, `(?m)^1 +- +1 +\[\d\] +\? +\? +\?$`, out, "it does not look empty")
	require.Equal(t, "trunkline: offsets are unknown or incomplete: "+missing, errs)
}
