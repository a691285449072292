package main

import (
	"fmt"
	"os"
	"os/exec"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"
)

// TestIgnoreSignals: a process whose log reader has ended, and that is sent SIGHUP, goes on.
func TestIgnoreSignals(t *testing.T) {
	if os.Getenv("OUTLIVE") != "" {
		ignoreSignals()
		_, err := fmt.Fprintln(os.Stderr, "nobody reads this")
		require.ErrorIs(t, err, syscall.EPIPE)
		require.NoError(t, syscall.Kill(os.Getpid(), syscall.SIGHUP))
		fmt.Println("it goes on")
		return
	}
	r, w, err := os.Pipe()
	require.NoError(t, err)
	require.NoError(t, r.Close())
	cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run", "^"+t.Name()+"$")
	cmd.Env = append(os.Environ(), "OUTLIVE=1")
	cmd.Stderr = w
	out, err := cmd.Output()
	require.NoError(t, w.Close())
	require.NoError(t, err)
	require.Contains(t, string(out), "it goes on")
}
