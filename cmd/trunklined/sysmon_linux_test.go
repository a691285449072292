package main

import (
	"os"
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
