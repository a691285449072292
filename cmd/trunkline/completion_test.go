package main

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/client/clienttest"
)

// TestShellCompletion: names of the cluster and values of flags, and files only where one is taken.
func TestShellCompletion(t *testing.T) {
	b := clienttest.New(t)
	t.Setenv("TRUNKLINE_CONTEXT", b.ContextFile(t))
	c := b.Connect(t)
	for _, topic := range []string{"calls", "texts"} {
		_, err := c.Admin().CreateTopic(t.Context(), topic, client.TopicSpec{Partitions: 1, Replicas: 1})
		require.NoError(t, err)
	}
	_, err := c.Publish(t.Context(), "calls", client.Record{Value: []byte("ring")})
	require.NoError(t, err)
	_, stderr, err := command(t, "", "sub", "calls", "--subscription", "billing", "--count", "1")
	require.NoError(t, err, stderr)
	const files, noFiles = ":0", ":4"
	for args, want := range map[string]string{
		"topic describe":              "calls texts " + noFiles,
		"topic create":                noFiles,
		"cluster status":              noFiles,
		"sub calls --subscription":    "billing " + noFiles,
		"subscription describe calls": "billing " + noFiles,
		"sub calls --format":          "value json " + noFiles,
		"sub calls --from":            "earliest latest latest-per-key " + noFiles,
		"pub calls --compression":     "auto none zstd s2 " + noFiles,
		"pub calls --receipt-to":      "calls texts " + noFiles,
		"pub calls --producer":        noFiles,
		"read calls --replica":        "1 " + noFiles,
		"topic import":                files,
		"topic export calls --out":    files,
		"topic list --context":        files,
	} {
		out, _, err := command(t, "", append(append([]string{"__complete"}, strings.Fields(args)...), "")...)
		require.NoError(t, err, args)
		require.Equal(t, want, strings.Join(strings.Fields(out), " "), args)
	}
}
