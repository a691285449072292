// Package programtest runs the programs of other projects in tests, and shows their output if a test fails.
package programtest

import (
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/internal/wait"
)

// Patience bounds each wait. A JVM on a busy machine needs much of it.
const Patience = 2 * time.Minute

// Context returns the context for one wait.
func Context(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), Patience)
	t.Cleanup(cancel)
	return ctx
}

// Eventually polls until check returns nil.
func Eventually(t *testing.T, check func(ctx context.Context) error) {
	t.Helper()
	ctx := Context(t)
	require.NoError(t, wait.Until(ctx, 100*time.Millisecond, func() error { return check(ctx) }))
}

// Python returns the command for a script in the virtual environment that a make target has installed in dir/python.
// It ignores PYTHONDONTWRITEBYTECODE, with which every start would compile all libraries.
func Python(dir, script string) []string {
	return []string{filepath.Join(dir, "python", "bin", "python"), "-E", "-X", "pycache_prefix=" + filepath.Join(dir, "python", "cache"), script}
}

// Process is a program that ends with its test at the latest.
type Process struct {
	t      *testing.T
	cmd    *exec.Cmd
	stdout string // the name of a file
	exited chan struct{}
	err    error // valid once exited is closed
}

// Start starts a program. The input may be nil.
func Start(t *testing.T, input io.Reader, program []string, args ...string) *Process {
	t.Helper()
	dir := t.TempDir()
	create := func(name string) *os.File {
		file, err := os.Create(filepath.Join(dir, name))
		require.NoError(t, err)
		return file
	}
	stdout, stderr := create("stdout"), create("stderr")
	defer stdout.Close()
	defer stderr.Close()

	cmd := exec.CommandContext(t.Context(), program[0], slices.Concat(program[1:], args)...)
	cmd.Stdin, cmd.Stdout, cmd.Stderr = input, stdout, stderr
	// A script's children must end with it.
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	require.NoError(t, cmd.Start())
	p := &Process{t: t, cmd: cmd, stdout: stdout.Name(), exited: make(chan struct{})}
	go func() {
		p.err = cmd.Wait()
		close(p.exited)
	}()
	t.Cleanup(func() {
		<-p.exited
		if t.Failed() {
			out := tail(p.stdout)
			t.Logf("%s %v: %v\n%s\n%s", program[len(program)-1], args, p.err, out[max(0, len(out)-1<<10):], tail(stderr.Name()))
		}
	})
	return p
}

// Run runs a program, which must succeed, and returns the lines of its output.
func Run(t *testing.T, input string, program []string, args ...string) []string {
	t.Helper()
	p := Start(t, strings.NewReader(input), program, args...)
	require.NoError(t, p.Wait())
	return p.Lines()
}

// Wait returns the result of the process.
func (p *Process) Wait() error {
	p.t.Helper()
	select {
	case <-p.exited:
	case <-time.After(Patience):
		require.FailNow(p.t, "the program does not exit")
	}
	return p.err
}

// Signal sends a signal to the process.
func (p *Process) Signal(signal os.Signal) error { return p.cmd.Process.Signal(signal) }

// Stop sends SIGTERM and returns the result of the process.
func (p *Process) Stop() error {
	p.t.Helper()
	p.RequireRunning()
	require.NoError(p.t, p.Signal(syscall.SIGTERM))
	return p.Wait()
}

// RequireRunning ends a wait early if the process for which it waits is gone.
func (p *Process) RequireRunning() {
	p.t.Helper()
	require.False(p.t, wait.IsClosed(p.exited), "the program has exited")
}

// AwaitLines waits until the process has printed all the given lines.
func (p *Process) AwaitLines(want []string) {
	p.t.Helper()
	Eventually(p.t, func(context.Context) error {
		p.RequireRunning()
		got := p.Lines()
		for _, line := range want {
			if !slices.Contains(got, line) {
				return fmt.Errorf("%v has not printed %q", p.cmd.Args, line)
			}
		}
		return nil
	})
}

// Lines returns the complete lines that the process has printed so far.
func (p *Process) Lines() []string { return ReadLines(p.t, p.stdout) }

// ReadLines returns the complete lines of a file.
func ReadLines(t *testing.T, name string) []string {
	text, err := os.ReadFile(name)
	require.NoError(t, err)
	lines := strings.Split(string(text), "\n")
	return lines[:len(lines)-1]
}

// ShowLogs prints the end of each broker's log in the directory of a cluster.
func ShowLogs(w io.Writer, dir string) {
	logs, _ := filepath.Glob(filepath.Join(dir, "*", "log"))
	for _, name := range logs {
		fmt.Fprintf(w, "%s:\n%s\n", name, tail(name))
	}
}

// tail returns the end of a log file.
func tail(name string) []byte {
	text, _ := os.ReadFile(name)
	return text[max(0, len(text)-6<<10):]
}
