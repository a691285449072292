//go:build mix

package blackbox

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// operator types what the manual says, in a directory of its own. Its shell finds only the programs in tools, so that a command whose
// stand-in is missing, like an ssh to a machine of the manual, fails instead of reaching somebody.
type operator struct {
	done       ledger
	dir, tools string
	context    string   // of the cluster that is operated
	standIns   []string // pairs: what the manual says, and what stands for it here
}

// newOperator returns an operator who has installed the programs in a directory.
func newOperator(t *testing.T, done ledger, programs string) *operator {
	t.Helper()
	dir := t.TempDir()
	o := &operator{done: done, dir: dir, tools: filepath.Join(dir, "tools")}
	require.NoError(t, os.Symlink(programs, filepath.Join(dir, "installed")))
	require.NoError(t, os.Mkdir(o.tools, 0o700))
	for _, program := range []string{"trunkline", "trunklined"} {
		require.NoError(t, os.Symlink(filepath.Join(dir, "installed", program), filepath.Join(o.tools, program)))
	}
	for _, program := range []string{"sh", "bash", "ln", "seq", "wc", "openssl", "jq", "curl"} {
		path, err := exec.LookPath(program)
		require.NoError(t, err)
		require.NoError(t, os.Symlink(path, filepath.Join(o.tools, program)))
	}
	return o
}

// step is a command of a page, or a file that it shows.
type step struct {
	page   string
	number int    // on its page
	format string // "" for a command
	text   string
	block  string // that it is part of; "" for a command within a sentence
}

// page is what one page of the manual has its reader do, from the top to the bottom.
type page struct {
	*operator
	name string
	left []step
}

// shown matches fenced blocks, indented ones, and commands within a sentence.
var shown = regexp.MustCompile("(?ms)^ *```(\\w*)[^\n]*\n(.*?)^ *```|^\n(    [^ `\n][^\n]*\n(?:    [^\n]*\n)*)|`(trunklined? [^`]+)`")

// stepsOf reads a page of the manual as it is now.
func stepsOf(t *testing.T, name string) (steps []step) {
	t.Helper()
	file := filepath.Join(root(t), "docs", name+".md")
	if name == "README" {
		file = filepath.Join(root(t), "README.md")
	}
	text, err := os.ReadFile(file)
	require.NoError(t, err)
	for _, hit := range shown.FindAllStringSubmatch(string(text), -1) {
		format, block, indented, inline := hit[1], hit[2]+hit[3], hit[3] != "", hit[4]
		add := func(format string, texts ...string) {
			for _, text := range texts {
				steps = append(steps, step{page: name, number: len(steps), format: format, text: text, block: block})
			}
		}
		switch {
		case inline != "":
			add("", strings.Join(strings.Fields(inline), " "))
		case format == "sh" || indented:
			add("", splitScript(t, block)...)
		case format == "" && strings.HasPrefix(block, "$ "): // a terminal: what is typed stands after a prompt
			for line := range strings.Lines(block) {
				if typed, ok := strings.CutPrefix(line, "$ "); ok {
					add("", strings.TrimSpace(typed))
				}
			}
		case format != "go": // which is for programmers
			add(cmp.Or(format, "text"), block)
		}
	}
	return steps
}

// open opens a page, without the blocks that are in notRun.
func (o *operator) open(t *testing.T, name string) *page {
	t.Helper()
	p := &page{operator: o, name: name, left: slices.DeleteFunc(stepsOf(t, name), excepted)}
	require.NotEmpty(t, p.left, "%s.md", name)
	return p
}

// openFrom opens a page at the first step that holds a text.
func (o *operator) openFrom(t *testing.T, name, holds string) *page {
	t.Helper()
	p := o.open(t, name)
	p.left = p.left[p.find(t, holds):]
	return p
}

// find returns how many steps come before the next one that holds a text.
func (p *page) find(t *testing.T, holds string) int {
	t.Helper()
	at := slices.IndexFunc(p.left, func(s step) bool { return strings.Contains(s.text, holds) })
	require.GreaterOrEqual(t, at, 0, "%s.md does not say %q, or says it elsewhere", p.name, holds)
	return at
}

// splitScript splits a script where the shell finds a command complete.
func splitScript(t *testing.T, script string) (commands []string) {
	t.Helper()
	begun := ""
	for line := range strings.Lines(script) {
		begun += line
		if strings.HasSuffix(line, "\\\n") || exec.CommandContext(t.Context(), "sh", "-n", "-c", begun).Run() != nil {
			continue
		}
		if strings.TrimSpace(begun) != "" {
			commands = append(commands, strings.TrimSpace(begun))
		}
		begun = ""
	}
	require.Empty(t, begun, "the shell does not find this complete")
	return commands
}

// take returns the next step, which must hold a text. The caller carries it out.
func (p *page) take(t *testing.T, holds string) step {
	t.Helper()
	next := p.next(t, holds)
	p.done[next] = true
	return next
}

// next moves on by one step, which must hold a text.
func (p *page) next(t *testing.T, holds string) step {
	t.Helper()
	require.NotEmpty(t, p.left, "%s.md has nothing more to do, where %q was expected", p.name, holds)
	next := p.left[0]
	require.Contains(t, next.text, holds, "the next step of %s.md", p.name)
	p.left = p.left[1:]
	return next
}

// skip passes over the next step, which must hold a text. why is for whoever reads the test or its log. A step of a block must
// still be run somewhere.
func (p *page) skip(t *testing.T, holds, why string) {
	t.Helper()
	t.Logf("%s.md: not run: %s (%s)", p.name, p.next(t, holds).text, why)
}

// skipBlock passes over the next block, which another procedure runs. Its first step must hold a text.
func (p *page) skipBlock(t *testing.T, holds string) {
	t.Helper()
	block := p.next(t, holds).block
	for len(p.left) > 0 && p.left[0].block == block {
		p.left = p.left[1:]
	}
}

// through runs all steps up to the next one that holds a text, and returns what that one printed.
func (p *page) through(t *testing.T, holds string) string {
	t.Helper()
	out := ""
	for range p.find(t, holds) + 1 {
		next := p.take(t, "")
		require.Empty(t, next.format, "%s.md: nobody uses this file: %s", p.name, next.text)
		var code int
		out, code = p.run(t, next.text)
		warned := code == 2 && strings.Contains(next.text, "cluster health") // as when a broker is drained
		require.True(t, code == 0 || warned, "%s.md: %s: exit code %d\n%s", p.name, next.text, code, out)
	}
	return out
}

// refused runs the next step, which must hold a text and fail with another one.
func (p *page) refused(t *testing.T, holds, says string) {
	t.Helper()
	next := p.take(t, holds)
	out, code := p.run(t, next.text)
	require.NotZero(t, code, "%s.md: %s\n%s", p.name, next.text, out)
	require.Contains(t, out, says, next.text)
}

// confirmed runs the next step, which must hold a text and ask before it acts. It returns what that printed.
func (p *page) confirmed(t *testing.T, holds string) string {
	t.Helper()
	command := p.take(t, holds).text
	p.wrong(t, command, "--yes")
	return p.must(t, command+" --yes")
}

// end requires that every step of the page was run or passed over.
func (p *page) end(t *testing.T) {
	t.Helper()
	require.Empty(t, p.left, "%s.md: nobody runs this", p.name)
}

// must runs a command that a page describes in words only, and returns what it printed.
func (o *operator) must(t *testing.T, command string) string {
	t.Helper()
	out, code := o.run(t, command)
	require.Zero(t, code, "%s\n%s", command, out)
	return out
}

// await repeats a command until it prints a text.
func (o *operator) await(t *testing.T, command, says string) {
	t.Helper()
	eventually(t, time.Minute, func() error {
		if out, _ := o.shell(deadline(t, soon), command).CombinedOutput(); !strings.Contains(string(out), says) {
			time.Sleep(200 * time.Millisecond) // each look costs a process
			return fmt.Errorf("%s does not say %q: %s", command, says, out)
		}
		return nil
	})
}

// wrong makes a mistake, which must be refused with a text that names the way on.
func (o *operator) wrong(t *testing.T, command, wayOn string) {
	t.Helper()
	out, code := o.run(t, command)
	require.NotZero(t, code, "%s\n%s", command, out)
	require.Contains(t, out, wayOn, command)
}

// here puts the stand-ins into a text.
func (o *operator) here(text string) string { return strings.NewReplacer(o.standIns...).Replace(text) }

// write writes a file in the operator's directory.
func (o *operator) write(t *testing.T, name, text string) {
	t.Helper()
	require.NoError(t, os.WriteFile(filepath.Join(o.dir, name), []byte(text), 0o600))
}

// shell returns a command of the manual, with its stand-ins.
func (o *operator) shell(ctx context.Context, command string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, filepath.Join(o.tools, "bash"), "-ec", o.here(command))
	cmd.Dir, cmd.Env = o.dir, []string{"PATH=" + o.tools, "HOME=" + o.dir, "TRUNKLINE_CONTEXT=" + o.context}
	cmd.WaitDelay = time.Second
	return cmd
}

// begin starts a program that runs until end sends it a signal, or until the test ends. end returns what it printed.
func (o *operator) begin(t *testing.T, command string) (end func(os.Signal) string) {
	t.Helper()
	cmd, out := o.shell(t.Context(), "exec "+command), new(strings.Builder)
	cmd.Stdout, cmd.Stderr, cmd.SysProcAttr = out, out, &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	require.NoError(t, cmd.Start())
	wait := sync.OnceValue(cmd.Wait)
	t.Cleanup(func() {
		_ = wait() // killed with the context of the test
		if t.Failed() {
			t.Logf("$ %s\n%s", command, out)
		}
	})
	return func(signal os.Signal) string {
		require.NoError(t, cmd.Process.Signal(signal), command)
		if err := wait(); signal != os.Kill {
			require.NoError(t, err, command)
		}
		return out.String()
	}
}

// run runs a command of the manual and returns what it printed and its exit code.
func (o *operator) run(t *testing.T, command string) (out string, code int) {
	t.Helper()
	began := time.Now()
	text, err := o.shell(deadline(t, 90*time.Second), command).CombinedOutput()
	if exit := (*exec.ExitError)(nil); errors.As(err, &exit) {
		code = cmp.Or(exit.ExitCode(), -1)
	} else {
		require.NoError(t, err, command)
	}
	t.Logf("$ %s\n%s(exit code %d, %v)", command, text, code, time.Since(began).Round(time.Millisecond))
	return string(text), code
}
