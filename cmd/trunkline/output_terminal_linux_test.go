package main

import (
	"io"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/client/clienttest"
)

// asProgram in the environment has the test's binary be the program.
const asProgram = "TRUNKLINE_TEST_RUNS_MAIN"

func TestMain(m *testing.M) {
	if os.Getenv(asProgram) != "" {
		main()
		return
	}
	os.Exit(m.Run())
}

// openTerminal returns both ends of a new terminal: what programs write to the second is read from the first.
func openTerminal(t *testing.T) (screen, tty *os.File) {
	t.Helper()
	screen, err := os.OpenFile("/dev/ptmx", os.O_RDWR, 0)
	require.NoError(t, err)
	t.Cleanup(func() { screen.Close() })
	fd := int(screen.Fd())
	require.NoError(t, unix.IoctlSetPointerInt(fd, unix.TIOCSPTLCK, 0))
	n, err := unix.IoctlGetInt(fd, unix.TIOCGPTN)
	require.NoError(t, err)
	tty, err = os.OpenFile("/dev/pts/"+strconv.Itoa(n), os.O_RDWR|unix.O_NOCTTY, 0)
	require.NoError(t, err)
	return screen, tty
}

// TestRecordsAreEscapedOnARealTerminal, and a pipe gets its bytes.
func TestRecordsAreEscapedOnARealTerminal(t *testing.T) {
	b := clienttest.New(t)
	c := b.Connect(t)
	_, err := c.Admin().CreateTopic(t.Context(), "calls", client.TopicSpec{Partitions: 1, Replicas: 1})
	require.NoError(t, err)
	_, err = c.Publish(t.Context(), "calls", client.Record{Value: []byte("\x1b[2Jring\a")})
	require.NoError(t, err)
	program := func(args ...string) *exec.Cmd {
		cmd := exec.CommandContext(t.Context(), os.Args[0], args...)
		cmd.Env = append(os.Environ(), asProgram+"=1", "TRUNKLINE_CONTEXT="+b.ContextFile(t))
		return cmd
	}
	piped, err := program("read", "calls", "--stop-at-end").Output()
	require.NoError(t, err)
	require.Equal(t, "\x1b[2Jring\a\n", string(piped))

	for want, args := range map[string][]string{
		`\x1b[2Jring\a`: {"read", "calls", "--stop-at-end"},
		`trunkline: context: open \x1b[2J: no such file or directory`: {"--context", "\x1b[2J", "topic", "list"},
	} {
		screen, tty := openTerminal(t)
		cmd := program(args...)
		cmd.Stdout, cmd.Stderr = tty, tty
		_ = cmd.Run() // what it wrote says whether it went well
		require.NoError(t, tty.Close())
		shown, _ := io.ReadAll(screen) // ends with an error, since nobody has the terminal open any more
		require.Equal(t, want, strings.TrimSpace(string(shown)))
	}
}
