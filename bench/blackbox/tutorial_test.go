package blackbox

import (
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/internal/localcluster"
)

// TestTutorial runs the commands that docs/tutorial.md shows after a prompt, and checks the outputs that it states.
func TestTutorial(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	o, dir := newLocalOperator(t, nil)
	var stopWorker func()
	for _, s := range stepsOf(t, "tutorial") {
		switch {
		case !strings.HasPrefix(s.block, "$ "):
		case strings.HasPrefix(s.text, "export TRUNKLINE_CONTEXT"):
			o.context = o.must(t, s.text+"\nprintf %s $TRUNKLINE_CONTEXT")
		case strings.Contains(s.text, "examples/worker"): // runs in a second terminal
			end := o.begin(t, s.text+" 2>worker.log")
			stopWorker = func() { requireStatedOutput(t, s, end(os.Interrupt)) }
		default:
			if strings.Contains(s.text, "local down") {
				stopWorker()
			}
			cmd, stderr := o.shell(deadline(t, 90*time.Second), "set -o pipefail; "+s.text), new(strings.Builder)
			cmd.Stderr = stderr
			out, err := cmd.Output()
			require.NoError(t, err, "%s\n%s%s", s.text, out, stderr)
			requireStatedOutput(t, s, string(out))
			if strings.Contains(s.text, "topic create") { // the next client may ask any broker for the topic
				c, err := localcluster.Open(dir)
				require.NoError(t, err)
				awaitMetadata(t, c)
			}
		}
	}
	require.NotNil(t, stopWorker, "the tutorial's commands were not found")
	require.NoDirExists(t, dir)
}

// requireStatedOutput compares out with the lines, if any, that follow the command in its block. There, "..." matches
// any text within a line.
func requireStatedOutput(t *testing.T, s step, out string) {
	t.Helper()
	_, stated, _ := strings.Cut(s.block, "$ "+s.text+"\n")
	if stated, _, _ = strings.Cut(stated, "$ "); stated != "" {
		require.Regexp(t, "^"+strings.ReplaceAll(regexp.QuoteMeta(stated), `\.\.\.`, ".*")+"$", out, s.text)
	}
}
