package client_test

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client"
)

// TestABadContextSaysWhatAGoodOneIs: people write these files by hand.
func TestABadContextSaysWhatAGoodOneIs(t *testing.T) {
	file := filepath.Join(t.TempDir(), "context.json")
	for text, want := range map[string]string{
		"{\n\"brokers\": [\"b:7400\"],\n}":     "line 3: invalid character '}'",
		`{"brokers": ["b:7400"], "token": ""}`: `unknown field "token"`,
		`{"brokers": "b:7400"}`:                "brokers",
	} {
		require.NoError(t, os.WriteFile(file, []byte(text), 0o600))
		_, err := client.LoadContext(file)
		require.ErrorContains(t, err, want)
		require.ErrorContains(t, err, `a context is JSON like {"brokers": ["host:7400"]`)
	}
}
