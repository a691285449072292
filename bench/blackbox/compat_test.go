//go:build mix

package blackbox

import (
	"bytes"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// accepted holds the intended incompatible changes since the previous release: the finding as the test prints it, and the reason, for
// instance that a default gave wrong results. An entry without a finding fails, so the next release starts with an empty list.
var accepted = map[string]string{
	"api ./protocol/scram.PasswordIterations: value changed from 16384 to 100000": "A stolen hash of a new password must be harder to guess.",

	"api ./client.AilingPartition: removed":  deprecatedInSDK,
	"api ./client.Ending: removed":           deprecatedInSDK,
	"api ./client.EndingOf: removed":         deprecatedInSDK,
	"api ./client.HeldSubscription: removed": deprecatedInSDK,
	"api ./client.WithWorkers: removed":      deprecatedInSDK,

	"api ./client/archive.ImportOptions: old is comparable, new is not": "It has a map of the original's offsets, and the manual compares no options.",
	"api ./client/archive.Imported.Others: removed":                     "An import keeps its offsets, so it refuses a topic that has other records.",

	"api ./broker.RaiseProcs: removed":    "Go's default is faster, and the manual for users does not show the function.",
	"variable GOMAXPROCS: no longer read": "The Go runtime still reads it.",

	"api ./broker/sim/model.Call: old is comparable, new is not": testSupport,
	"api ./broker/sim/model.Topic.KafkaBatch: removed":           testSupport,

	`flag trunkline read --from: default "earliest" has become ""`:                startOfBuckets,
	`flag trunkline sub --from: default "earliest" has become ""`:                 startOfBuckets,
	"flag trunkline topic create --partitioner: default fnv1a has become murmur2": "Java and Go must place a key in the same partition.",
}

const startOfBuckets = "The default is still earliest, but a read of a bucket that stops at the end must give each key's latest value."

const testSupport = "The simulator's model is test support, which the manual does not show."

const deprecatedInSDK = "Release 0.4 had deprecated the name, and its manual shows only the replacement."

// requireCompatible fails for every finding of a kind that is not accepted.
func requireCompatible(t *testing.T, kind string, findings []string) {
	t.Helper()
	for _, f := range findings {
		if accepted[kind+" "+f] == "" {
			t.Errorf("%s %s", kind, f)
		}
	}
	for f := range accepted {
		if rest, ok := strings.CutPrefix(f, kind+" "); ok && !slices.Contains(findings, rest) {
			t.Errorf("accepted has %q, which is no difference", f)
		}
	}
	if t.Failed() {
		t.Log("Users of the previous release rely on what is named above: keep it and add the new beside it. If the change is intended, " +
			"add the line with its reason to `accepted` in bench/blackbox/compat_test.go.")
	}
}

const apidiff = "golang.org/x/exp/cmd/apidiff@v0.0.0-20261211212107-2c960c75c82f"

// TestReleasedAPI compares the exported API of the public packages.
func TestReleasedAPI(t *testing.T) {
	_, src := previous(t)
	var findings []string
	for _, tree := range []string{"client", "broker", "protocol"} {
		packages, exported := "github.com/trunkline/trunkline/"+tree, filepath.Join(t.TempDir(), "exported")
		output(t, src, "go", "run", apidiff, "-m", "-w", exported, packages)
		changes := output(t, root(t), "go", "run", apidiff, "-m", "-incompatible", exported, packages)
		for line := range strings.Lines(changes) {
			findings = append(findings, strings.TrimSpace(strings.TrimPrefix(line, "- ")))
		}
	}
	requireCompatible(t, "api", findings)
}

// output runs a command in a directory, with next to nothing in its environment that could change a default, and returns what it prints.
func output(t *testing.T, dir, name string, args ...string) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), name, args...)
	cmd.Dir, cmd.Env = dir, slices.DeleteFunc(os.Environ(), func(v string) bool { return strings.HasPrefix(v, "TRUNKLINE_") })
	var errs bytes.Buffer
	cmd.Stderr = &errs
	out, err := cmd.Output()
	require.NoError(t, err, "%s %q: %s", name, args, errs.String())
	return string(out)
}

// TestReleasedMetrics compares names, labels and types of what /metrics can show.
func TestReleasedMetrics(t *testing.T) {
	_, src := previous(t)
	program, err := filepath.Abs("testdata/metrics/main.go")
	require.NoError(t, err)
	was, is := metricsIn(output(t, src, "go", "run", program)), metricsIn(output(t, root(t), "go", "run", program))
	require.Greater(t, len(was), 100)
	var findings []string
	for _, name := range slices.Sorted(maps.Keys(was)) {
		if is[name] != was[name] {
			findings = append(findings, name+": "+was[name]+" has become "+orGone(is[name]))
		}
	}
	requireCompatible(t, "metric", findings)
}

var (
	described = regexp.MustCompile(`(?m)^Desc\{fqName: "(\w+)", .*, variableLabels: (\{.*?\})\}$`)
	typed     = regexp.MustCompile(`(?m)^type (\w+) (\w+)$`)
)

// metricsIn returns labels and type of each metric; the type of one without samples is not known.
func metricsIn(text string) map[string]string {
	all := map[string]string{}
	for _, m := range described.FindAllStringSubmatch(text, -1) {
		all[m[1]] = "labels " + m[2]
	}
	for _, m := range typed.FindAllStringSubmatch(text, -1) {
		all[m[1]] += ", type " + m[2]
	}
	return all
}

func orGone(s string) string {
	if s == "" {
		return "nothing"
	}
	return s
}
