package main

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client/clienttest"
)

func TestGapsAreDescribedAndNotExported(t *testing.T) {
	b, dir := clienttest.New(t), t.TempDir()
	t.Setenv("TRUNKLINE_CONTEXT", b.ContextFile(t))
	publish := func(lines string) {
		_, _, err := command(t, lines, arguments("pub texts")...)
		require.NoError(t, err)
	}
	mustRun(t, "topic create texts --partitions 1")
	mustRun(t, "subscription create texts delivery --shared")
	publish("a\nb\n")
	mustRun(t, "subscription create texts audit --from latest")
	restore := b.Backup(t)
	publish("lost\n")
	restore()
	publish("c\n")
	out, _ := mustRun(t, "topic describe texts")
	require.Regexp(t, `RECOVERED\n0 +2 +100000000000 +\d{4}-`, out)

	mustRun(t, "topic export texts --out "+dir)
	mustRun(t, "topic import "+dir+" --topic copy --subscriptions")
	for _, topic := range []string{"texts", "copy"} {
		out, _ = mustRun(t, "subscription list "+topic)
		require.Regexp(t, `audit +0 +1 .*exclusive\n.*delivery +0 +3 .*shared\n`, out)
	}
}
