package blackbox

import (
	"bytes"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestRestoreTopic(t *testing.T) {
	skipIfShort(t)
	url, work, key := "file://"+t.TempDir(), t.TempDir(), filepath.Join(t.TempDir(), "key")
	require.NoError(t, os.WriteFile(key, bytes.Repeat([]byte("k"), 32), 0o600))
	e := up(t, 3, map[string]string{"archive.url": url, "archive.key_file": key})
	tool := func(args ...string) (string, error) {
		args = append([]string{"archive", "--context", e.Context(), "--key-file", key}, args...)
		cmd := exec.CommandContext(deadline(t, time.Minute), filepath.Join(binaries, "trunkline"), args...)
		cmd.Dir = work
		out, err := cmd.CombinedOutput()
		t.Logf("%s", out)
		return string(out), err
	}
	refused := func(reason string, args ...string) {
		require.Eventually(t, func() bool { // the archive may not have the latest change yet
			out, err := tool(append([]string{"restore-topic", url}, args...)...)
			return err != nil && strings.Contains(out, reason)
		}, time.Minute, 200*time.Millisecond)
	}
	e.createTopic(t, "calls", 3, 3)
	refused("no deletion of topic calls", "calls")
	refused("did not exist", "cals", "--at", "0s")
	publishRounds(t, e.client, "calls", 3, 0, 20)
	placeCursor(t, e.client, "calls", 3, 5)
	want := recordsOf(t, e, "calls")
	require.NoError(t, e.client.Admin().DeleteTopic(deadline(t, soon), "calls"))

	refused("to continue, repeat the command", "calls", "--replicas", "4")
	out, err := tool("restore-topic", url, "calls")
	require.NoError(t, err)
	require.Contains(t, out, "3 cursors placed")
	require.Equal(t, want, recordsOf(t, e, "calls"))
	left, err := os.ReadDir(work)
	require.NoError(t, err)
	require.Empty(t, left)

	refused("choose another name", "calls")
	at := strings.TrimSuffix(strings.Fields(out[strings.Index(out, "as of "):])[2], ",")
	_, err = tool("restore-topic", url, "calls", "--at", at, "--topic", "calls-old")
	require.NoError(t, err)
	require.Equal(t, want, recordsOf(t, e, "calls-old"))
	out, err = tool("verify", url, "--replay")
	require.NoError(t, err)
	require.Contains(t, out, "replayed all topics")
}
