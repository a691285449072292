//go:build mix

package blackbox

import (
	"cmp"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// operator types what the manual says, in a directory of its own. Its shell finds only the programs in tools, so that a command whose
// stand-in is missing, like an ssh to a machine of the manual, fails instead of reaching somebody.
type operator struct {
	dir, tools string
	context    string   // of the cluster that is operated
	standIns   []string // pairs: what the manual says, and what stands for it here
}

// step is a command of a page, or a file that it shows.
type step struct {
	format string // "" for a command
	text   string
}

// page is what one page of the manual has its reader do, from the top to the bottom.
type page struct {
	*operator
	name string
	left []step
}

// shown matches fenced blocks, and commands within a sentence.
var shown = regexp.MustCompile("(?ms)^ *```(\\w*)\n(.*?)^ *```|`(trunklined? [^`]+)`")

// open reads a page of the manual as it is now.
func (o *operator) open(t *testing.T, name string) *page {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(root(t), "docs", name+".md"))
	require.NoError(t, err)
	p := &page{operator: o, name: name}
	for _, hit := range shown.FindAllStringSubmatch(string(text), -1) {
		switch format, block, inline := hit[1], hit[2], hit[3]; {
		case inline != "":
			p.left = append(p.left, step{text: strings.Join(strings.Fields(inline), " ")})
		case format == "sh":
			p.left = append(p.left, o.commands(t, block)...)
		case format == "": // a terminal: what is typed stands after a prompt
			for line := range strings.Lines(block) {
				if typed, ok := strings.CutPrefix(line, "$ "); ok {
					p.left = append(p.left, step{text: strings.TrimSpace(typed)})
				}
			}
		default:
			p.left = append(p.left, step{format: format, text: block})
		}
	}
	require.NotEmpty(t, p.left, "%s.md", name)
	return p
}

// openFrom opens a page at the first step that holds a text.
func (o *operator) openFrom(t *testing.T, name, holds string) *page {
	t.Helper()
	p := o.open(t, name)
	at := slices.IndexFunc(p.left, func(s step) bool { return strings.Contains(s.text, holds) })
	require.GreaterOrEqual(t, at, 0, "%s.md does not say %q", name, holds)
	p.left = p.left[at:]
	return p
}

// commands splits a script where the shell finds a command complete.
func (o *operator) commands(t *testing.T, script string) (steps []step) {
	t.Helper()
	begun := ""
	for line := range strings.Lines(script) {
		begun += line
		if strings.HasSuffix(line, "\\\n") || exec.CommandContext(t.Context(), "sh", "-n", "-c", begun).Run() != nil {
			continue
		}
		if strings.TrimSpace(begun) != "" {
			steps = append(steps, step{text: strings.TrimSpace(begun)})
		}
		begun = ""
	}
	require.Empty(t, begun, "the shell does not find this complete")
	return steps
}

// take returns the next step, which must hold a text.
func (p *page) take(t *testing.T, holds string) step {
	t.Helper()
	require.NotEmpty(t, p.left, "%s.md has nothing more to do, where %q was expected", p.name, holds)
	next := p.left[0]
	require.Contains(t, next.text, holds, "the next step of %s.md", p.name)
	p.left = p.left[1:]
	return next
}

// skip passes over the next step, which must hold a text. why is for whoever reads the test or its log.
func (p *page) skip(t *testing.T, holds, why string) {
	t.Helper()
	t.Logf("%s.md: not run: %s (%s)", p.name, p.take(t, holds).text, why)
}

// through runs all steps up to the next one that holds a text, and returns what that one printed.
func (p *page) through(t *testing.T, holds string) string {
	t.Helper()
	at := slices.IndexFunc(p.left, func(s step) bool { return strings.Contains(s.text, holds) })
	require.GreaterOrEqual(t, at, 0, "%s.md does not say %q, or says it elsewhere", p.name, holds)
	out := ""
	for range at + 1 {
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

// end requires that every step of the page was run or passed over.
func (p *page) end(t *testing.T) {
	t.Helper()
	require.Empty(t, p.left, "%s.md: nobody runs this", p.name)
}

// must runs a command that a page describes in words only.
func (o *operator) must(t *testing.T, command string) {
	t.Helper()
	out, code := o.run(t, command)
	require.Zero(t, code, "%s\n%s", command, out)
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

// run runs a command of the manual and returns what it printed and its exit code.
func (o *operator) run(t *testing.T, command string) (out string, code int) {
	t.Helper()
	began := time.Now()
	cmd := exec.CommandContext(deadline(t, 90*time.Second), "/bin/sh", "-ec", o.here(command))
	cmd.Dir, cmd.Env = o.dir, []string{"PATH=" + o.tools, "HOME=" + o.dir, "TRUNKLINE_CONTEXT=" + o.context}
	cmd.WaitDelay = time.Second
	text, err := cmd.CombinedOutput()
	if exit := (*exec.ExitError)(nil); errors.As(err, &exit) {
		code = cmp.Or(exit.ExitCode(), -1)
	} else {
		require.NoError(t, err, command)
	}
	t.Logf("$ %s\n%s(exit code %d, %v)", command, text, code, time.Since(began).Round(time.Millisecond))
	return string(text), code
}
