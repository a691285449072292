package kafkaclients

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/internal/wait"
)

// java returns the command for a main class on one of the class paths of java/pom.xml. It favours a quick start.
func java(classPath, class string) []string {
	return []string{
		"java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xshare:auto", "-Xmx256m", "-Dlog4j2.configurationFile=java/log4j2.properties",
		"-cp", filepath.Join(installed, "classes") + ":" + filepath.Join(installed, classPath, "*"), class,
	}
}

func python(script string) []string {
	return []string{filepath.Join(installed, "python", "bin", "python"), "-X", "pycache_prefix=" + filepath.Join(installed, "python", "cache"), script}
}

// process is a program that ends with its test at the latest. Its output is shown if the test fails.
type process struct {
	s      *session
	cmd    *exec.Cmd
	stdout string // the name of a file
	exited chan struct{}
	err    error // valid once exited is closed
}

func (s *session) start(input string, program []string, args ...string) *process {
	s.Helper()
	dir := s.TempDir()
	create := func(name string) *os.File {
		file, err := os.Create(filepath.Join(dir, name))
		require.NoError(s, err)
		return file
	}
	stdout, stderr := create("stdout"), create("stderr")
	defer stdout.Close()
	defer stderr.Close()

	cmd := exec.CommandContext(s.Context(), program[0], slices.Concat(program[1:], args)...)
	cmd.Stdin, cmd.Stdout, cmd.Stderr = strings.NewReader(input), stdout, stderr
	// A script's children must end with it.
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	require.NoError(s, cmd.Start())
	p := &process{s: s, cmd: cmd, stdout: stdout.Name(), exited: make(chan struct{})}
	go func() {
		p.err = cmd.Wait()
		close(p.exited)
	}()
	s.Cleanup(func() {
		<-p.exited
		if s.Failed() {
			out := tail(p.stdout)
			s.Logf("%s %v: %v\n%s\n%s", program[len(program)-1], args, p.err, out[max(0, len(out)-1<<10):], tail(stderr.Name()))
		}
	})
	return p
}

// run runs a program, which must succeed, and returns the lines of its output.
func (s *session) run(input string, program []string, args ...string) []string {
	s.Helper()
	p := s.start(input, program, args...)
	require.NoError(s, p.wait())
	return p.lines()
}

func (p *process) wait() error {
	p.s.Helper()
	select {
	case <-p.exited:
	case <-time.After(patience):
		require.FailNow(p.s, "the program does not exit")
	}
	return p.err
}

// stop sends SIGTERM and returns the result of the process.
func (p *process) stop() error {
	p.s.Helper()
	p.requireRunning()
	require.NoError(p.s, p.cmd.Process.Signal(syscall.SIGTERM))
	return p.wait()
}

// requireRunning ends a wait early if the process for which it waits is gone.
func (p *process) requireRunning() {
	p.s.Helper()
	require.False(p.s, wait.IsClosed(p.exited), "the program has exited")
}

// awaitLines waits until the process has printed all the given lines.
func (p *process) awaitLines(want []string) {
	p.s.Helper()
	p.s.eventually(func(context.Context) error {
		p.requireRunning()
		got := p.lines()
		for _, line := range want {
			if !slices.Contains(got, line) {
				return fmt.Errorf("%v has not printed %q", p.cmd.Args, line)
			}
		}
		return nil
	})
}

// lines returns the complete lines that the process has printed so far.
func (p *process) lines() []string { return p.s.readLines(p.stdout) }

func (s *session) readLines(name string) []string {
	text, err := os.ReadFile(name)
	require.NoError(s, err)
	lines := strings.Split(string(text), "\n")
	return lines[:len(lines)-1]
}
