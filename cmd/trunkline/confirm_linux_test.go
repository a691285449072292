package main

import (
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client"
)

func TestDeletingATopicInUseAsksOnATerminal(t *testing.T) {
	c := brokerWithCalls(t)
	remove := func(typed string, args ...string) string {
		screen, tty := openTerminal(t)
		screen.WriteString(typed + "\n")
		cmd := root()
		cmd.SetArgs(append([]string{"topic", "delete"}, args...))
		cmd.SetIn(tty)
		cmd.SetOut(tty)
		cmd.SetErr(escapeIfTerminal(tty))
		err := cmd.ExecuteContext(t.Context())
		require.Equal(t, err != nil, strings.Contains(outputOf(t, "", "topic list"), args[0]), err)
		tty.Close()
		shown, _ := io.ReadAll(screen)
		return string(shown)
	}
	for _, topic := range []string{"idle", "busy"} {
		outputOf(t, "", "topic create "+topic)
	}
	require.Contains(t, remove("n", "idle"), "deleted idle")

	outputOf(t, "a\n", "pub busy")
	require.Contains(t, remove("", "busy"), "busy holds 1 record")
	outputOf(t, "", "subscription create busy audit")
	require.Contains(t, remove("n", "busy"), "1 unacknowledged record")
	require.Contains(t, remove("n", "busy", "--yes"), "deleted busy")

	_, err := c.Subscribe(t.Context(), "calls", "billing", client.StartAt(client.Latest())) // Latest waits for every partition
	require.NoError(t, err)
	require.Contains(t, remove("n", "calls"), "billing has 1 consumer")
	require.Contains(t, remove("y", "calls"), "deleted calls")
}

func TestDestructiveCommandsAskAndSayHowMuch(t *testing.T) {
	brokerWithCalls(t)
	dir := t.TempDir()
	require.NoError(t, os.Mkdir(filepath.Join(dir, "broker-2"), 0o700))
	require.NoError(t, os.WriteFile(filepath.Join(dir, "broker-2", "log"), []byte("12345"), 0o600))
	for _, line := range []string{
		"subscription create calls audit", "subscription create calls jobs --shared", "pub calls", "topic create empty", "kv create b",
		"kv put b a/1 v", "kv put b a/2 v", "kv put b z v", "object create files", "object put files f -",
		"access create billing", "access grant billing publish calls",
	} {
		outputOf(t, "a\nb\nc\n", line)
	}
	refuse := func(line string) (string, error) {
		screen, tty := openTerminal(t)
		screen.WriteString("n\n")
		cmd := root()
		cmd.SetArgs(strings.Fields(line))
		cmd.SetIn(tty)
		cmd.SetOut(tty)
		cmd.SetErr(escapeIfTerminal(tty))
		err := cmd.ExecuteContext(t.Context())
		tty.Close()
		shown, _ := io.ReadAll(screen)
		return string(shown), err
	}
	for line, want := range map[string]string{
		"topic alter calls --retention 1m":                     "calls holds 3 records",
		"topic alter calls --max-bytes 1GiB":                   "removed at a lower size",
		"topic alter calls --queue-retention":                  "queue retention removes",
		"topic alter calls --log-compaction":                   "compaction removes",
		"topic alter calls --kafka-setting retention.ms=60000": "expire sooner",
		"topic alter calls --partitions 3":                     "keys move",
		"topic alter b --retention 1m":                         "b holds 3 keys",
		"topic delete b":                                       "b holds 3 keys",
		"kv delete b a/ --prefix":                              `2 keys with the prefix "a/"`,
		"object delete files f":                                "object f has 6",
		"subscription delete calls audit":                      "3 unacknowledged records",
		"subscription filter calls audit --key-prefix +41":     "3 unacknowledged records",
		"subscription seek calls audit --to-latest":            "skips 3 unacknowledged records",
		"subscription seek calls jobs --to-latest":             "skips 3 unacknowledged records",
		"subscription policy calls jobs --key-pattern a/+":     "never delivered",
		"message cancel calls t1-p0-o0 t1-p0-o1":               "2 messages",
		"access delete billing":                                "0 credentials and 1 rule",
		"transaction abort billing-7":                          "is not listed now",
		"local forget 2 --dir " + dir:                          "holds 5",
		"local down --dir " + dir:                              "holds 5",
	} {
		shown, err := refuse(line)
		require.EqualError(t, err, "nothing was changed", line)
		require.Contains(t, shown, want, line)
	}
	for _, line := range []string{
		"topic alter empty --retention 1m --partitions 2", "topic alter calls --retention 0", "kv delete b z", "kv delete b none --prefix",
		"subscription seek calls audit --to-latest --dry-run", "subscription seek calls audit --to-earliest", "subscription policy calls jobs",
		"subscription seek calls audit --to-latest --yes", "subscription delete calls audit",
	} {
		shown, err := refuse(line)
		require.NoError(t, err, line)
		require.NotContains(t, shown, "Continue?", line)
	}
	outputOf(t, "", "kv delete b a/ --prefix") // a script is not asked
	require.Empty(t, outputOf(t, "", "kv keys b"))
}

func TestAForcedPromotionAsksOnATerminal(t *testing.T) {
	url, a := stoppedSite(t)
	for _, c := range []struct {
		flags, typed string
		asks         bool
		cuts         uint64
	}{{"--dry-run", "y", false, 1}, {"", "n", true, 1}, {"", "y", true, 2}, {"--yes", "n", false, 3}} {
		screen, tty := openTerminal(t)
		screen.WriteString(c.typed + "\n")
		cmd := root()
		cmd.SetArgs(strings.Fields(rewindLine(t, url, a) + c.flags))
		cmd.SetIn(tty)
		cmd.SetOut(tty)
		cmd.SetErr(escapeIfTerminal(tty))
		err := cmd.ExecuteContext(t.Context())
		require.Equal(t, c.asks && c.typed == "n", err != nil, err)
		tty.Close()
		shown, _ := io.ReadAll(screen)
		require.Contains(t, string(shown), "will be lost")
		require.Equal(t, c.asks, strings.Contains(string(shown), "Continue?"))
		head, err := a.Head(t.Context())
		require.NoError(t, err)
		require.Equal(t, c.cuts, head)
	}
}
