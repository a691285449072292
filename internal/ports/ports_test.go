package ports

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/internal/testsize"
)

// helperEnv names the directory for which a process of this test reserves ports.
const helperEnv = "PORTS_TEST_DIR"

// firstEnv is set for a process of this test that has not started any other yet.
const firstEnv = "PORTS_TEST_FIRST"

func TestMain(m *testing.M) {
	dir := os.Getenv(helperEnv)
	if dir == "" {
		os.Exit(m.Run())
	}
	addrs, err := Reserve(dir, 100)
	if err != nil {
		panic(err)
	}
	for _, a := range addrs {
		fmt.Println(a)
	}
}

// TestNobodyGetsAPortTwice: neither a second call nor other processes, which ask at the same time and have ended since.
func TestNobodyGetsAPortTwice(t *testing.T) {
	t.Setenv("TMPDIR", t.TempDir()) // a few ports among many reserved ones would hardly ever meet
	seen := map[netip.AddrPort]bool{}
	add := func(a netip.AddrPort) {
		require.False(t, seen[a], "%v", a)
		seen[a] = true
	}
	var others []*exec.Cmd
	var outputs []*bufio.Scanner
	processes, calls := testsize.Pick(20, 6), testsize.Pick(10, 3)
	for range processes {
		cmd := exec.CommandContext(t.Context(), os.Args[0])
		cmd.Env = append(os.Environ(), helperEnv+"="+t.TempDir())
		out, err := cmd.StdoutPipe()
		require.NoError(t, err)
		require.NoError(t, cmd.Start())
		others, outputs = append(others, cmd), append(outputs, bufio.NewScanner(out))
	}
	for range calls {
		mine, err := Reserve(t.TempDir(), 100)
		require.NoError(t, err)
		for _, a := range mine {
			add(a)
		}
	}
	for i, lines := range outputs {
		for lines.Scan() {
			add(netip.MustParseAddrPort(lines.Text()))
		}
		require.NoError(t, others[i].Wait())
	}
	require.Len(t, seen, 100*(processes+calls))
}

// TestAPortBelongsToItsDirectory, also to one that is made anew at the same place.
func TestAPortBelongsToItsDirectory(t *testing.T) {
	t.Setenv("TMPDIR", t.TempDir())
	dir := filepath.Join(t.TempDir(), "cluster")
	addrs, err := Reserve(dir, 1)
	require.NoError(t, err)
	taken := func() bool {
		links, err := openLinks()
		require.NoError(t, err)
		defer links.close()
		ok, err := links.take(t.TempDir(), addrs[0])
		require.NoError(t, err)
		return !ok
	}
	require.True(t, taken())
	require.NoError(t, os.RemoveAll(dir))
	require.NoError(t, os.Mkdir(dir, 0o700))
	require.False(t, taken())
	require.True(t, taken(), "it has another owner")
}

// TestLinksDoNotPileUp: other users could not remove them, and would find no port in the end.
func TestLinksDoNotPileUp(t *testing.T) {
	t.Setenv("TMPDIR", t.TempDir())
	for range 3 {
		dir := t.TempDir()
		_, err := Reserve(dir, 5)
		require.NoError(t, err)
		links, err := os.ReadDir(filepath.Join(os.TempDir(), "trunkline-ports"))
		require.NoError(t, err)
		require.Len(t, links, 5)
		require.NoError(t, os.RemoveAll(dir))
	}
}

// TestNoDirectoryForTemporaryFiles: a cluster elsewhere does without.
func TestNoDirectoryForTemporaryFiles(t *testing.T) {
	dir := t.TempDir()
	t.Setenv("TMPDIR", filepath.Join(dir, "missing"))
	addrs, err := Reserve(dir, 3)
	require.NoError(t, err)
	require.Len(t, addrs, 3)
}

// TestAPortInUseIsNotReserved, whether it is used for TCP or for UDP.
func TestAPortInUseIsNotReserved(t *testing.T) {
	addrs, err := Reserve(t.TempDir(), 2)
	require.NoError(t, err)
	require.True(t, free(addrs[0]))
	require.True(t, free(addrs[1]))
	l, err := net.ListenTCP("tcp4", net.TCPAddrFromAddrPort(addrs[0]))
	require.NoError(t, err)
	defer l.Close()
	u, err := net.ListenUDP("udp4", net.UDPAddrFromAddrPort(addrs[1]))
	require.NoError(t, err)
	defer u.Close()
	require.False(t, free(addrs[0]))
	require.False(t, free(addrs[1]))
}

func TestSpanIsOutsideTheKernelsRange(t *testing.T) {
	for kernel, want := range map[string][2]int{
		"32768\t60999\n": {15000, 32000},
		"49152 65535":    {15000, 32000},
		"20000 65000":    {15000, 20000},
		"16000 60000":    {60001, 65536},
		"1024 65535":     {15000, 32000}, // no room outside
		"1024 9999":      {15000, 32000},
		"":               {15000, 32000},
	} {
		low, high := span([]byte(kernel), nil)
		require.Equal(t, want, [2]int{low, high}, kernel)
	}
	low, high := span(nil, os.ErrNotExist)
	require.Equal(t, [2]int{15000, 32000}, [2]int{low, high})
}

// TestReservedWhileProcessesStart: a process that is starting holds copies of all sockets that are open, for a moment.
func TestReservedWhileProcessesStart(t *testing.T) {
	starting, stop := context.WithCancel(t.Context())
	var starters sync.WaitGroup
	for range 8 {
		starters.Go(func() {
			for starting.Err() == nil {
				_ = exec.CommandContext(starting, "/bin/true").Run()
			}
		})
	}
	defer starters.Wait()
	defer stop()
	for range 10 {
		addrs, err := Reserve(t.TempDir(), 20)
		require.NoError(t, err)
		for _, a := range addrs {
			u, err := net.ListenUDP("udp4", net.UDPAddrFromAddrPort(a))
			require.NoError(t, err)
			l, err := net.Listen("tcp4", a.String())
			require.NoError(t, err)
			require.NoError(t, errors.Join(u.Close(), l.Close()))
		}
	}
}

// TestReservedWhileTheFirstProcessStarts: before the first one of a program, Go starts another to try the kernel out.
func TestReservedWhileTheFirstProcessStarts(t *testing.T) {
	if os.Getenv(firstEnv) == "" {
		for range testsize.Pick(40, 8) {
			cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$")
			cmd.Env = append(os.Environ(), firstEnv+"=1")
			out, err := cmd.CombinedOutput()
			require.NoError(t, err, "%s", out)
		}
		return
	}
	addrs, err := Reserve(t.TempDir(), 1)
	require.NoError(t, err)
	started := make(chan error, 1)
	go func() { started <- exec.CommandContext(t.Context(), "/bin/true").Run() }()
	for len(started) == 0 {
		require.True(t, free(addrs[0]), "a copy of the socket that tried the port still holds it")
	}
	require.NoError(t, <-started)
}
