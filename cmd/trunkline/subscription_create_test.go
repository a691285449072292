package main

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client/clienttest"
)

func TestSubscriptionCreate(t *testing.T) {
	t.Setenv("TRUNKLINE_CONTEXT", clienttest.New(t).ContextFile(t))
	mustRun(t, "topic create texts --partitions 4")
	_, _, err := command(t, "a\nb\nc\nd\ne\n", arguments("pub texts --key-field 1")...)
	require.NoError(t, err)
	for _, step := range [][2]string{
		{"audit", "is created\n"}, {"audit --from latest", "exists already"},
		{"delivery --shared", "is created, and shared"}, {"delivery --shared --from latest", "exists already"},
		{"new --from latest", "is created\n"}, {"new --shared", "is shared now"},
	} {
		out, _ := mustRun(t, "subscription create texts "+step[0])
		require.Contains(t, out, step[1], step[0])
	}
	out, _ := mustRun(t, "subscription list texts")
	require.Regexp(t, `audit +0 +5 .*exclusive\n.*delivery +0 +5 .*shared\n.*new +0 +0 .*shared\n`, out)
	for args, want := range map[string]string{"texts delivery": "add --shared", "texts x --from 2h": "earliest or latest", "text x": "topic_not_found"} {
		_, _, err = command(t, "", arguments("subscription create "+args)...)
		require.ErrorContains(t, err, want)
	}
}
