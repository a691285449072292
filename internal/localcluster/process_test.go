package localcluster

import (
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestProcessors(t *testing.T) {
	of := func(brokers int) *Cluster { return &Cluster{state: state{Brokers: make([]Broker, brokers)}} }
	require.Equal(t, runtime.NumCPU(), of(1).processors())
	require.Equal(t, 1, of(10*runtime.NumCPU()).processors())
	require.Empty(t, brokerEnv(nil, (&Cluster{allProcessors: true}).processors()))
}

// TestBrokerEnv looks at what a process really gets.
func TestBrokerEnv(t *testing.T) {
	seen := func(environ ...string) []string {
		cmd := exec.CommandContext(t.Context(), "env")
		cmd.Env = brokerEnv(environ, 3)
		out, err := cmd.Output()
		require.NoError(t, err)
		return strings.Fields(string(out))
	}
	require.Equal(t, []string{"GOMAXPROCS=3", "A=1"}, seen("TRUNKLINE_LOG_LEVEL=debug", "A=1"))
	require.Equal(t, []string{"GOMAXPROCS=7"}, seen("GOMAXPROCS=7"), "who says it himself is right")
}

// TestBrokersInheritNoFiles: a broker that held a lock or a pipe of a script would keep it for as long as it runs.
func TestBrokersInheritNoFiles(t *testing.T) {
	var inherited [2]int
	require.NoError(t, syscall.Pipe(inherited[:])) // as from a shell: not closed on exec
	defer func() { _, _ = syscall.Close(inherited[0]), syscall.Close(inherited[1]) }()
	pipe, err := os.Readlink(fmt.Sprintf("/proc/self/fd/%d", inherited[1]))
	require.NoError(t, err)
	c := made(t, idle(t, 1))
	require.NoError(t, c.Spawn(1))
	defer down(t, c)
	b, err := c.Broker(1)
	require.NoError(t, err)
	files, err := os.ReadDir(fmt.Sprintf("/proc/%d/fd", b.PID))
	require.NoError(t, err)
	for _, f := range files {
		held, _ := os.Readlink(fmt.Sprintf("/proc/%d/fd/%s", b.PID, f.Name()))
		require.NotEqual(t, pipe, held)
	}
}
