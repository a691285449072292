package main

import (
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestProbe(t *testing.T) {
	broker := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.RequestURI() {
		case "/livez":
			_, _ = w.Write([]byte("ok\n"))
		case "/readyz":
			_, _ = w.Write([]byte("ok\ndamaged: t/0\n"))
		case "/readyz?caught-up":
			http.Error(w, "1 of 3 replicas are behind", http.StatusServiceUnavailable)
		}
	}))
	defer broker.Close()
	run := func(args ...string) (string, error) {
		cmd := root()
		var out strings.Builder
		cmd.SetOut(&out)
		cmd.SetArgs(append([]string{"broker", "probe", "--admin", broker.URL + "/"}, args...))
		err := cmd.ExecuteContext(t.Context())
		return out.String(), err
	}
	out, err := run()
	require.NoError(t, err)
	require.Equal(t, "ok\n", out)
	out, err = run("--ready")
	require.NoError(t, err)
	require.Equal(t, "ok\ndamaged: t/0\n", out)
	_, err = run("--caught-up")
	require.ErrorContains(t, err, "1 of 3 replicas are behind")
	broker.Close()
	_, err = run()
	require.ErrorContains(t, err, "is not responding")
}

func TestProbeWaits(t *testing.T) {
	var asked atomic.Int32
	broker := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		if asked.Add(1) == 1 {
			w.WriteHeader(http.StatusServiceUnavailable)
		}
	}))
	defer broker.Close()
	cmd := root()
	cmd.SetOut(new(strings.Builder))
	cmd.SetArgs([]string{"broker", "probe", "--admin", broker.URL, "--wait", "1h"})
	require.NoError(t, cmd.ExecuteContext(t.Context()))
	require.EqualValues(t, 2, asked.Load())
}

// TestProbeOfHTTPS: a health check goes on when somebody sets admin_tls.
func TestProbeOfHTTPS(t *testing.T) {
	broker := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = w.Write([]byte("ok\n")) }))
	defer broker.Close()
	t.Setenv("TRUNKLINE_CONTEXT", "")
	for _, admin := range []string{broker.URL, strings.TrimPrefix(broker.URL, "https://")} {
		cmd := root()
		var out strings.Builder
		cmd.SetOut(&out)
		cmd.SetArgs([]string{"broker", "probe", "--admin", admin})
		require.NoError(t, cmd.ExecuteContext(t.Context()))
		require.Equal(t, "ok\n", out.String())
	}
}

// TestWhomTheProbeTrusts: a context file counts as it does for clients, and does not spoil the probe of this machine, which no certificate
// of security.md names.
func TestWhomTheProbeTrusts(t *testing.T) {
	dir := t.TempDir()
	file := filepath.Join(dir, "context.json")
	require.NoError(t, os.WriteFile(file, []byte(`{"brokers": ["b1.example:7400"], "server_name": "prod.example"}`), 0o600))
	config, err := probeTLSConfig("b1.example:7402", file)
	require.NoError(t, err)
	require.False(t, config.InsecureSkipVerify)
	require.Nil(t, config.RootCAs, "those of the system")
	require.Equal(t, "prod.example", config.ServerName)

	require.NoError(t, os.WriteFile(filepath.Join(dir, "ca.pem"), nil, 0o600))
	require.NoError(t, os.WriteFile(file, []byte(`{"brokers": ["b1.example:7400"], "ca": "ca.pem"}`), 0o600))
	config, err = probeTLSConfig("b1.example:7402", file)
	require.NoError(t, err)
	require.NotNil(t, config.RootCAs)
	config, err = probeTLSConfig(defaultAdmin, file)
	require.NoError(t, err)
	require.True(t, config.InsecureSkipVerify)
}
