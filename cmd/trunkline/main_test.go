package main

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/client/clienttest"
)

// TestHelpShowsTypes: pflag takes what stands in backquotes for the type of a flag.
func TestHelpShowsTypes(t *testing.T) {
	var look func(*cobra.Command)
	look = func(cmd *cobra.Command) {
		cmd.LocalFlags().VisitAll(func(f *pflag.Flag) { require.NotContains(t, f.Usage, "`", "%s --%s", cmd.CommandPath(), f.Name) })
		for _, sub := range cmd.Commands() {
			look(sub)
		}
	}
	look(root())
}

// TestErrorsNameTheNextStep where they say only what is wrong.
func TestErrorsNameTheNextStep(t *testing.T) {
	b := clienttest.New(t)
	t.Setenv("TRUNKLINE_CONTEXT", b.ContextFile(t))
	_, err := b.Connect(t).Admin().CreateTopic(t.Context(), "calls", client.TopicSpec{Partitions: 2, Replicas: 1})
	require.NoError(t, err)
	for args, want := range map[string]string{
		"topic describe call":               "trunkline: describe topic \"call\": topic_not_found: no topic \"call\"; `trunkline topic list` lists the topics\n",
		"subscription delete calls billing": "`trunkline subscription list calls` lists them\n",
		"producer delete gateway":           "`trunkline producer list` lists them\n",
		"topic verify " + t.TempDir():       "; give a directory written by `trunkline topic export NAME --out DIR`\n",
		"sub calls":                         "--subscription is missing: name of the subscription; usage: trunkline sub TOPIC --subscription NAME [flags]\n",
	} {
		_, _, err := command(t, "", strings.Fields(args)...)
		require.Error(t, err, args)
		var said strings.Builder
		printError(&said, err, "")
		require.Contains(t, said.String(), want)
	}
	var said strings.Builder
	printError(&said, fmt.Errorf("trunkline: publish: %w: no record was acknowledged (trunkline: %w)", context.Canceled, context.DeadlineExceeded), "")
	require.Equal(t, "trunkline: publish: no record was acknowledged (trunkline: timed out)\n", said.String())
	said.Reset()
	printError(&said, errors.Join(client.ErrClosed, client.ErrClosed, client.ErrBusy), "")
	require.Equal(t, "trunkline: closed\nbusy\n", said.String(), "nothing twice")
}

// TestKeysMoveOnlyIfPartitionsAreAdded: a warning that is wrong is not read the next time.
func TestKeysMoveOnlyIfPartitionsAreAdded(t *testing.T) {
	b := clienttest.New(t)
	t.Setenv("TRUNKLINE_CONTEXT", b.ContextFile(t))
	_, err := b.Connect(t).Admin().CreateTopic(t.Context(), "calls", client.TopicSpec{Partitions: 2, Replicas: 1})
	require.NoError(t, err)
	for _, tc := range []struct {
		partitions string
		warned     bool
	}{{"2", false}, {"3", true}, {"3", false}} {
		_, stderr, err := command(t, "", "topic", "alter", "calls", "--partitions", tc.partitions)
		require.NoError(t, err)
		require.Equal(t, tc.warned, strings.Contains(stderr, "keys have moved"), stderr)
	}
}
