// Package trunkline_test checks what the compiler cannot: the import graph, sizes of files and functions, and that every
// package says what it is.
package trunkline_test

import (
	"bytes"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
)

const module = "github.com/trunkline/trunkline/"

// allowed says which of our packages may import which others. The first rule that matches counts.
var allowed = []struct {
	from string
	to   []string
}{
	{"protocol/mux", []string{"protocol", "internal/bufpool"}},
	{"protocol", []string{"protocol"}},
	{"client/internal/fakebroker", []string{"protocol", "client", "internal/engine", utilities}},
	{"client/archive", []string{"protocol", "client", "internal/engine/offsetset", "internal/engine/queuesnapshot", "internal/wait"}},
	// Applications link the SDK, so each utility in it is a decision.
	{"client", []string{"protocol", "client", "internal/bufpool", "internal/clocks", "internal/pathmtu", "internal/sockets", "internal/textfile", "internal/wait"}},
	// The replicated state must be deterministic, so it has no clocks, metrics or failpoints.
	{"internal/engine/keyindex", []string{"protocol"}},
	{"internal/engine/history", []string{"protocol", "internal/engine/keyindex"}},
	{"internal/engine/topicrules", []string{"protocol", "internal/kafkasettings"}},
	{"internal/kafkasettings", []string{"protocol", "internal/policydefaults"}},
	{"internal/engine/state", []string{
		"protocol", "internal/engine/history", "internal/engine/keyindex", "internal/engine/offsetset", "internal/engine/queuesnapshot",
	}},
	{"internal/engine", []string{"protocol", "internal/engine", utilities}},
	// A preview must judge topics exactly as the brokers will.
	{"internal/ops/definitions", []string{"protocol", "client", "internal/engine/topicrules", utilities}},
	{"internal/ops/brokerconsole", []string{"protocol", "broker", "client", "internal/ops/console", utilities}},
	{"internal/ops", []string{"protocol", "client", "internal/ops", utilities}},
	{"internal/benchkit/mixedload", []string{"client", utilities}},
	{"internal/forwarded", nil},
	{"internal/program", []string{"internal/timetext"}},
	{"internal", []string{"protocol", utilities}},
	// A listener only translates. It imports none of the layers that hold data, so it cannot bypass a check.
	{"broker/internal/listener/native", []string{
		"protocol", "broker/internal/backend", "broker/internal/transport", "broker/internal/peer/relay",
		"internal/engine/framesink", utilities,
	}},
	{"broker/internal/listener/mqtt", []string{
		"protocol", "broker/internal/backend", "broker/internal/listener/accept", "broker/internal/listener/mqtt",
		"broker/internal/transport", utilities,
	}},
	{"broker/internal/listener", []string{"protocol", "broker/internal/backend", "broker/internal/listener/accept", utilities}},
	// The model states the promises independently, so it shares no code with the product.
	{"broker/sim/model", []string{"internal/benchkit/verify"}},
	{"broker/sim/plan", nil},
	{"broker/sim", []string{"protocol", "broker", "client", "internal/ops/brokerconsole", "internal/ops/health", utilities}},
	{"broker", []string{"protocol", "broker", "internal/engine", utilities}},
	{"bench/chaos", []string{"protocol", "client", "bench", "broker/sim/model", utilities}},
	{"bench", []string{"protocol", "client", "bench", utilities}},
	{"cmd/trunkline", []string{"protocol", "client", "internal/ops", utilities}},
	{"cmd/trunklined", []string{"protocol", "client", "broker", "internal/ops", utilities}},
}

// utilities stands for the packages of internal/ that are in neither engine/ nor ops/.
const utilities = "internal/*"

// keepers say which packages alone may import a dependency.
var keepers = map[string][]string{
	"github.com/lni/dragonboat":      {"broker/internal/raft", "broker/internal/replica/fsm", "broker/internal/cluster/meta"},
	"github.com/eclipse":             {"bench/chaos/devices", "bench/fleet", "internal/benchkit/mixedload", "bench/neighbours"},
	"github.com/nats-io":             {"bench/driver/jetstream"},
	"github.com/twmb/franz-go":       {"bench/driver/kafka", "bench/kafkaclients/franz", "bench/kafkadiff", "bench/chaos", "internal/benchkit/mixedload", "bench/neighbours", "broker/internal/listener/kafka", "broker/sim/world", "internal/ops/kafkaimport"},
	"gopkg.in/yaml":                  nil, // Its successor is go.yaml.in/yaml/v3.
	"github.com/minio":               {"internal/objectstore"},
	"go.etcd.io":                     {"bench/driver/etcd"},
	"go.uber.org/zap":                {"bench/driver/etcd"},
	"github.com/rabbitmq":            {"bench/driver/rabbitmq"},
	"github.com/libp2p/go-yamux":     nil, // Tests check that protocol/mux works with it.
	"gonum.org":                      {"bench/report", "bench/chaos/report"},
	"github.com/anishathalye":        {"internal/benchkit/verify/linear"},
	module + "internal/localcluster": {"bench", "cmd/trunkline"},
	// The command-line client must not link the broker.
	module + "internal/ops/brokerconsole": {"cmd/trunklined", "broker/sim/world"},
	// No program links what supports tests.
	module + "internal/benchkit":  {"internal/benchkit", "bench", "broker/sim"},
	module + "internal/commands":  nil,
	module + "internal/reference": nil,
	module + "internal/testsize":  nil,
	module + "internal/simnet":    {"client/internal/fakebroker", "broker/sim/world"},
	module + "broker/sim":         {"broker/sim", "bench/chaos"},
	// Whoever does not ask for traces does not get OpenTelemetry.
	"go.opentelemetry.io":     {"client/tracing"},
	module + "client/tracing": nil,
	// bench/hostile must be able to break every rule that the SDK keeps, and keyvalue to stay with a deposed leader.
	"github.com/quic-go/quic-go": {"broker/internal/transport", "client/internal", "internal/pathmtu", "bench/hostile", "bench/chaos/keyvalue"},
}

// eachImport visits the imports of both modules' source files, whatever their build tags are.
func eachImport(t *testing.T, visit func(from, imp string)) {
	eachGoFile(t, func(path string, _ []byte, _ *token.FileSet, file *ast.File) {
		dir := filepath.Dir(path)
		_, err := os.Stat(filepath.Join(dir, "go.mod"))
		if outsideWorkspace := err == nil && dir != "." && dir != "bench"; outsideWorkspace || strings.Contains(path, "/testdata/") {
			return
		}
		for _, imp := range file.Imports {
			visit(dir, strings.Trim(imp.Path.Value, `"`))
		}
	})
}

func TestImportGraph(t *testing.T) {
	eachImport(t, func(from, imp string) { checkImport(t, from, imp) })
}

// TestBrokerLayers checks the picture in docs/internals/architecture.md: it shows every folder of broker/internal, and
// each folder imports only those below it.
func TestBrokerLayers(t *testing.T) {
	const root = "broker/internal/"
	page, err := os.ReadFile("docs/internals/architecture.md")
	if err != nil {
		t.Fatal(err)
	}
	var layers []string
	for _, m := range regexp.MustCompile(`(?m)^\|   (\w+)/ `).FindAllSubmatch(page, -1) {
		layers = append(layers, root+string(m[1]))
	}
	if folders, _ := filepath.Glob(root + "*"); !slices.Equal(folders, slices.Sorted(slices.Values(layers))) {
		t.Fatalf("the picture shows %v, but the folders are %v", layers, folders)
	}
	depth := func(path string) int { return slices.IndexFunc(layers, func(l string) bool { return under(path, l) }) }
	eachImport(t, func(from, imp string) {
		if to := strings.TrimPrefix(imp, module); under(to, "broker") && depth(to) < depth(from) {
			t.Errorf("%s imports %s, which is in a higher layer", from, to)
		}
	})
}

func TestCmdHoldsOnlyPrograms(t *testing.T) {
	eachGoFile(t, func(path string, _ []byte, _ *token.FileSet, file *ast.File) {
		if (under(path, "cmd") || under(path, "bench/cmd")) && file.Name.Name != "main" {
			t.Errorf("%s is not part of a program", path)
		}
	})
}

func checkImport(t *testing.T, from, imp string) {
	for dep, who := range keepers {
		if strings.HasPrefix(imp, dep) && !slices.ContainsFunc(who, func(p string) bool { return under(from, p) }) {
			t.Errorf("%s imports %s; only %v may", from, imp, who)
		}
	}
	to, ours := strings.CutPrefix(imp, module)
	if !ours || to == "internal/xslices" || to == "internal/injected" { // like the standard library, they are open to all
		return
	}
	if strings.Contains(to, "/testdata") {
		t.Errorf("%s imports %s, to which no rule applies", from, to)
	}
	for _, rule := range allowed {
		if !under(from, rule.from) {
			continue
		}
		utility := under(to, "internal") && !under(to, "internal/engine") && !under(to, "internal/ops")
		if !slices.ContainsFunc(rule.to, func(p string) bool { return under(to, p) || utility && p == utilities }) {
			t.Errorf("%s imports %s; %s may import only %v", from, to, rule.from, rule.to)
		}
		return
	}
	t.Errorf("%s imports %s, but has no rule", from, to)
}

func under(path, prefix string) bool { return path == prefix || strings.HasPrefix(path, prefix+"/") }

// Sizes above these are alarms: the file or the function has more than one thought.
const (
	maxFileLines     = 800
	maxFunctionLines = 70
)

func TestFilesAndFunctionsAreSmall(t *testing.T) {
	eachGoFile(t, func(path string, text []byte, set *token.FileSet, file *ast.File) {
		if n := bytes.Count(text, []byte("\n")); n > maxFileLines {
			t.Errorf("%s has %d lines, more than %d", path, n, maxFileLines)
		}
		for _, d := range file.Decls {
			fn, ok := d.(*ast.FuncDecl)
			if !ok || fn.Body == nil {
				continue
			}
			if n := set.Position(fn.End()).Line - set.Position(fn.Pos()).Line + 1; n > maxFunctionLines {
				t.Errorf("%s: %s has %d lines, more than %d", path, fn.Name.Name, n, maxFunctionLines)
			}
		}
	})
}

func TestEveryPackageSaysWhatItIs(t *testing.T) {
	documented := map[string]bool{}
	eachGoFile(t, func(path string, _ []byte, _ *token.FileSet, file *ast.File) {
		dir := filepath.Dir(path)
		documented[dir] = documented[dir] || file.Doc != nil
	})
	for dir, ok := range documented {
		if !ok {
			t.Errorf("package in %s has no package comment", dir)
		}
	}
}

type sourceFile struct {
	path   string
	text   []byte
	syntax *ast.File
}

var (
	positions   = token.NewFileSet()
	sourceFiles = sync.OnceValues(parseSourceFiles)
)

func parseSourceFiles() (files []sourceFile, err error) {
	err = walk(func(path string) error {
		if !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") {
			return nil
		}
		text, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		syntax, err := parser.ParseFile(positions, path, text, parser.ParseComments|parser.SkipObjectResolution)
		files = append(files, sourceFile{path, text, syntax})
		return err
	})
	return files, err
}

// walk visits the repository's files, without those that builds produce or download.
func walk(visit func(path string) error) error {
	return filepath.WalkDir(".", func(path string, d fs.DirEntry, err error) error {
		switch {
		case err != nil || path == ".":
			return err
		case d.IsDir() && (strings.HasPrefix(d.Name(), ".") || path == "bin" || d.Name() == "node_modules"):
			return filepath.SkipDir
		case !d.Type().IsRegular():
			return nil
		}
		return visit(path)
	})
}

// eachGoFile visits the Go files that are not tests.
func eachGoFile(t *testing.T, visit func(string, []byte, *token.FileSet, *ast.File)) {
	t.Helper()
	files, err := sourceFiles()
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range files {
		visit(f.path, f.text, positions, f.syntax)
	}
}
