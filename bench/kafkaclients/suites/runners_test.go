package suites

import (
	"errors"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/bench/programtest"
)

// output runs a program in the suite's directory, and returns its output, which it also keeps in a log.
func (r *run) output(log string, env []string, args ...string) (text string, ok bool) {
	file, err := os.Create(filepath.Join(r.logs, log))
	if !assert.NoError(r, err) {
		return "", false
	}
	cmd := r.command(env, args...)
	cmd.Stdout, cmd.Stderr = file, file
	ok = cmd.Run() == nil
	written, err := os.ReadFile(file.Name())
	assert.NoError(r, errors.Join(err, file.Close()))
	return string(written), ok
}

func (r *run) command(env []string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(r.Context(), args[0], args[1:]...)
	cmd.Dir, cmd.Env = r.dir, slices.Concat(r.env, env)
	return cmd
}

// goTests runs each test in a process of its own, so that a panic or a timeout ends no other test.
type goTests struct {
	files    string // a pattern within one package
	parallel int
	env      []string
}

var (
	goTest     = regexp.MustCompile(`(?m)^func (Test\w*)\(\w+ \*testing\.T\)`)
	goStart    = regexp.MustCompile(`(?m)^\x16=== RUN +(\S+)`)
	goResult   = regexp.MustCompile(`(?m)^\x16 *--- (PASS|FAIL|SKIP): (\S+)`)
	goOutcomes = map[string]outcome{"PASS": passed, "FAIL": failed, "SKIP": skipped}
)

func (g goTests) list(r *run) (tests []string) {
	files, err := filepath.Glob(filepath.Join(r.dir, g.files))
	require.NoError(r, err)
	for _, file := range files {
		source, err := os.ReadFile(file)
		require.NoError(r, err)
		for _, match := range goTest.FindAllSubmatch(source, -1) {
			tests = append(tests, string(match[1]))
		}
	}
	return tests
}

func (g goTests) execute(r *run, tests []string) {
	var mu sync.Mutex
	var running sync.WaitGroup
	slots := make(chan struct{}, g.parallel)
	for _, name := range tests {
		slots <- struct{}{}
		running.Go(func() {
			defer func() { <-slots }()
			outcomes := g.executeOne(r, name)
			mu.Lock()
			defer mu.Unlock()
			maps.Copy(r.outcomes, outcomes)
		})
	}
	running.Wait()
}

// executeOne runs a test. If a panic interrupts subtests, it runs each of them again alone.
func (g goTests) executeOne(r *run, test string) map[string]outcome {
	pattern := "^" + strings.ReplaceAll(regexp.QuoteMeta(test), "/", "$/^") + "$"
	text, ok := r.output(strings.ReplaceAll(test, "/", "."), g.env, "env", "-C", filepath.Dir(g.files),
		r.dir+".test", "-test.v=test2json", "-test.timeout=5m", "-test.run="+pattern)
	outcomes := goOutcomesOf(test, text, ok)
	for _, name := range slices.Sorted(maps.Keys(outcomes)) {
		if outcomes[name] == interrupted {
			if outcomes[name] = failed; name != test {
				maps.Copy(outcomes, g.executeOne(r, name))
			}
		}
	}
	return outcomes
}

// goOutcomesOf returns the outcomes of the innermost subtests. If the process failed although no subtest did, the test
// itself is to blame.
func goOutcomesOf(test, text string, ok bool) map[string]outcome {
	outcomes := map[string]outcome{}
	for _, match := range goStart.FindAllStringSubmatch(text, -1) {
		outcomes[match[1]] = interrupted
	}
	for _, match := range goResult.FindAllStringSubmatch(text, -1) {
		outcomes[match[2]] = goOutcomes[match[1]]
	}
	for _, name := range slices.Collect(maps.Keys(outcomes)) {
		for i := range name {
			if name[i] == '/' {
				delete(outcomes, name[:i])
			}
		}
	}
	if !ok && !slices.Contains(slices.Collect(maps.Values(outcomes)), failed) {
		outcomes[test] = failed
	}
	return outcomes
}

// pythonTests runs all tests in one process of pytest.
type pythonTests struct {
	options, files, env []string
}

var (
	pythonResult   = regexp.MustCompile(`(?m)^(\S+::.+?) (PASSED|FAILED|ERROR|SKIPPED|XFAIL|XPASS)\b`)
	pythonOutcomes = map[string]outcome{
		"PASSED": passed, "XPASS": passed, "FAILED": failed, "ERROR": failed, "SKIPPED": skipped, "XFAIL": skipped,
	}
)

// pytest returns a command line that finds the plug-ins in this directory.
func (p pythonTests) pytest(r *run, args ...string) []string {
	here, err := os.Getwd()
	require.NoError(r, err)
	return slices.Concat(programtest.Python(installed, "-mpytest"),
		[]string{"-o", "pythonpath=" + here, "--timeout=300", "--timeout-method=signal"}, p.options, args)
}

func (p pythonTests) list(r *run) []string {
	text, err := r.command(p.env, append(p.pytest(r, "--collect-only", "-q"), p.files...)...).CombinedOutput()
	require.NoError(r, err, "%s", text)
	return slices.DeleteFunc(strings.Split(string(text), "\n"), func(line string) bool { return !strings.Contains(line, "::") })
}

func (p pythonTests) execute(r *run, tests []string) {
	text, _ := r.output("pytest", p.env, append(p.pytest(r, "-v", "--tb=short", "--log-level=INFO"), tests...)...)
	for _, name := range tests {
		r.outcomes[name] = failed
	}
	// An error in the teardown is reported after the test's own result, and replaces it.
	for _, match := range pythonResult.FindAllStringSubmatch(text, -1) {
		r.outcomes[match[1]] = pythonOutcomes[match[2]]
	}
}
