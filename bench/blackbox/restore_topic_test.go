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

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/archive"
	"github.com/trunkline/trunkline/internal/objectstore"
	"github.com/trunkline/trunkline/protocol"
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

	require.Contains(t, out, "calls is in service")
	publish := func() protocol.Offset {
		r, err := e.connect(t).Publish(deadline(t, soon), "calls", client.Record{Partition: client.OnPartition(0)})
		require.NoError(t, err)
		return r.Offset
	}
	issued := publish()

	refused("choose another name", "calls")
	refused("in the future", "calls", "--at", time.Now().Add(time.Hour).Format(time.RFC3339))
	at := strings.TrimSuffix(strings.Fields(out[strings.Index(out, "as of "):])[2], ",")
	_, err = tool("restore-topic", url, "calls", "--at", at, "--topic", "calls-old")
	require.NoError(t, err)
	require.Equal(t, want, recordsOf(t, e, "calls-old"))
	require.Contains(t, e.must(t, "", "topic", "describe", "calls-old"), "calls-old is held")

	require.NoError(t, e.client.Admin().DeleteTopic(deadline(t, soon), "calls"))
	require.Eventually(t, func() bool { return archivedDeletions(t, url, key) == 2 }, time.Minute, 200*time.Millisecond)
	out, err = tool("restore-topic", url, "calls", "--at", at)
	require.NoError(t, err)
	require.Contains(t, out, "trunkline topic resume calls")
	e.must(t, "", "topic", "resume", "calls")
	require.Equal(t, want, recordsOf(t, e, "calls"))
	next := publish()
	require.Greater(t, next, issued, "the topic that was restored first has issued offsets too")
	require.Less(t, next, 3*issued)

	out, err = tool("verify", url, "--replay")
	require.NoError(t, err)
	require.Contains(t, out, "replayed all topics")
}

func archivedDeletions(t *testing.T, url, keyFile string) (n int) {
	store, err := objectstore.Open(url)
	require.NoError(t, err)
	text, err := os.ReadFile(keyFile)
	require.NoError(t, err)
	key, err := archive.ParseKey(text)
	require.NoError(t, err)
	a := archive.New(store, key)
	head, err := a.Latest(t.Context())
	require.NoError(t, err)
	for _, err := range a.Deletions(t.Context(), head) {
		require.NoError(t, err)
		n++
	}
	return n
}
