package main

import (
	"io"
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
	require.Contains(t, remove("", "busy"), "received a record in the last minute")
	outputOf(t, "", "subscription create busy audit")
	require.Contains(t, remove("n", "busy"), "1 unacknowledged record")
	require.Contains(t, remove("n", "busy", "--yes"), "deleted busy")

	_, err := c.Subscribe(t.Context(), "calls", "billing", client.StartAt(client.Latest())) // Latest waits for every partition
	require.NoError(t, err)
	require.Contains(t, remove("n", "calls"), "billing has 1 consumer")
	require.Contains(t, remove("y", "calls"), "deleted calls")
}
