package main

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/client/clienttest"
	"github.com/trunkline/trunkline/protocol"
)

// TestAuthenticationAdvice checks that the advice follows the credentials, whatever words the brokers use, and that
// a refusal by several brokers is printed once.
func TestAuthenticationAdvice(t *testing.T) {
	for _, tc := range []struct{ token, cert, want string }{
		{"", "", "add-token"},
		{"secret", "", "add-token resume"},
		{"header.claims.signature", "", "add-claim add-token resume"},
		{"", "billing.pem", "add-certificate revoked add-token resume"},
		{"secret", "billing.pem", "revoked add-token resume"},
	} {
		dir := t.TempDir()
		cf := map[string]any{"brokers": []string{"127.0.0.1:1"}, "cert": tc.cert, "key": tc.cert}
		if tc.token != "" {
			cf["token_file"] = filepath.Join(dir, "token")
			require.NoError(t, os.WriteFile(filepath.Join(dir, "token"), []byte(tc.token), 0o600))
		}
		text, err := json.Marshal(cf)
		require.NoError(t, err)
		file := filepath.Join(dir, "context.json")
		require.NoError(t, os.WriteFile(file, text, 0o600))

		refused := protocol.Errorf(protocol.CodeUnauthorized, "any words")
		var out strings.Builder
		printError(&out, unwrapUnauthorized(fmt.Errorf("%w; hello to a: %w; hello to b: %[2]w", client.ErrNoBroker, refused)), file)
		require.Equal(t, 1, strings.Count(out.String(), "any words"))
		for _, hint := range []string{"add-claim", "add-certificate", "revoked", "add-token", "resume"} {
			require.Equal(t, strings.Contains(tc.want, hint), strings.Contains(out.String(), hint), "%s for %+v", hint, tc)
		}
	}
}

func TestAdviceForAnUnknownCA(t *testing.T) {
	cf, err := client.LoadContext(clienttest.New(t).ContextFile(t))
	require.NoError(t, err)
	cf.CA = "" // the system's roots do not include the broker's CA
	text, err := json.Marshal(cf)
	require.NoError(t, err)
	file := filepath.Join(t.TempDir(), "context.json")
	require.NoError(t, os.WriteFile(file, text, 0o600))

	_, err = connect(t.Context(), file)
	require.Error(t, err)
	var out strings.Builder
	printError(&out, err, file)
	require.Contains(t, out.String(), "ca in the context file must name the file of this cluster's CA")
}
