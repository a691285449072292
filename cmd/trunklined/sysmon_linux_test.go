package main

import (
	"os"
	"os/exec"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"
)

// The test binary has gone through the same init as a broker.
func TestSlackVariableIsNotPassedOn(t *testing.T) {
	_, set := os.LookupEnv(slackVariable)
	require.False(t, set, "a child process would not execute itself again")
}

// A security policy may forbid the exec. Here it fails over the size of a variable.
func TestFailedExecKeepsTheLimitOnOpenFiles(t *testing.T) {
	const child = "TEST_FAILED_EXEC"
	if os.Getenv(child) == "" {
		cmd := exec.CommandContext(t.Context(), "/bin/sh", "-c", `ulimit -Sn 64 && exec "$@"`, "sh", os.Args[0], "-test.run=^"+t.Name()+"$")
		cmd.Env = append(os.Environ(), child+"=1")
		out, err := cmd.CombinedOutput()
		require.NoError(t, err, "%s", out)
		return
	}
	t.Setenv(child, strings.Repeat("x", 4<<20))
	execWithSlack()
	var files unix.Rlimit
	require.NoError(t, unix.Getrlimit(unix.RLIMIT_NOFILE, &files))
	require.Greater(t, files.Cur, uint64(64))
}

func TestOnThreadsUsesDifferentThreads(t *testing.T) {
	var mu sync.Mutex
	threads := map[int]bool{}
	onThreads(spareThreads, func() {
		mu.Lock()
		defer mu.Unlock()
		threads[unix.Gettid()] = true
	})
	require.Len(t, threads, spareThreads)
}

func TestOwnPathMustLeadToTheRunningProgram(t *testing.T) {
	self, err := os.Executable()
	require.NoError(t, err)
	link := t.TempDir() + "/renamed"
	require.NoError(t, os.Symlink(self, link))
	started := os.Args[0]
	t.Cleanup(func() { os.Args[0] = started })
	for name, want := range map[string]bool{self: true, link: true, "/bin/sh": false, link + "-missing": false} {
		os.Args[0] = name
		path, ok := ownPath()
		require.Equal(t, want, ok, name)
		if ok {
			require.Equal(t, name, path)
		}
	}
}
