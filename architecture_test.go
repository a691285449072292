// Package trunkline_test checks what the compiler cannot: the import graph, sizes of files and functions, and that every
// package says what it is.
package trunkline_test

import (
	"bufio"
	"bytes"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

const module = "github.com/trunkline/trunkline/"

// allowed says which of our packages may import whom; the first prefix that matches counts. This is the drawing in
// docs/architecture.md.
var allowed = []struct {
	from string
	to   []string
}{
	{"protocol", []string{"protocol"}},
	{"client/internal/fakebroker", []string{"protocol", "client", "internal"}}, // tests only
	{"client/archive", []string{"protocol", "client", "internal/engine/queuesnapshot", "internal/wait"}},
	{"client", []string{"protocol", "client", "internal/pathmtu", "internal/textfile", "internal/wait"}},
	{"internal/forwarded", nil},
	{"internal/engine/keyindex", []string{"protocol"}},
	{"internal/engine/state", []string{"protocol", "internal/engine/keyindex", "internal/engine/offsetset", "internal/engine/queuesnapshot"}},
	{"internal", []string{"protocol", "internal"}},
	// A listener only translates. It imports nothing below backend, so it cannot bypass a check.
	{"broker/internal/listener/native", []string{
		"protocol", "broker/internal/backend", "broker/internal/transport", "broker/internal/peer/relay", "internal/failpoint", "internal/engine/framesink",
		"internal/metric", "internal/wait",
	}},
	{"broker/internal/listener/mqtt", []string{
		"protocol", "broker/internal/backend", "broker/internal/listener/accept", "broker/internal/listener/mqtt", "broker/internal/transport",
		"internal/metric", "internal/wait",
	}},
	{"broker/internal/listener", []string{
		"protocol", "broker/internal/backend", "broker/internal/listener/accept", "internal/failpoint", "internal/metric", "internal/wait",
	}},
	{"broker", []string{"protocol", "broker", "internal"}},
	{"bench/internal", []string{"internal/wait"}},
	{"internal/localcluster", []string{"bench/internal", "internal/ports", "internal/wait"}}, // the operator's tool has it in it
	{"bench", []string{"protocol", "client", "bench", "internal/ports", "internal/wait"}},
	// Whoever installs the operator's tool gets neither a broker nor benchmarks with it.
	{"cmd/trunkline", []string{"protocol", "client", "internal/localcluster", "cmd/internal", "internal/textfile", "internal/bytesize", "internal/wait"}},
	{"internal/program", nil},
	{"cmd/internal", []string{"protocol", "client", "cmd/internal", "internal/forwarded", "internal/textfile", "internal/wait"}},
	{"cmd", []string{"protocol", "client", "broker", "bench", "cmd", "internal/textfile"}},
}

// keepers say which packages alone may import a dependency.
var keepers = map[string][]string{
	"github.com/lni/dragonboat": {
		"broker/internal/raft/raftnode", "broker/internal/raft/raftnet", "broker/internal/replica/fsm", "broker/internal/cluster/meta", "broker/internal/raft/journal",
	},
	"github.com/eclipse":         {"bench/chaos/devices", "bench/fleet"},
	"github.com/nats-io":         {"bench/driver/jetstream"},
	"github.com/twmb/franz-go":   {"bench/driver/kafka", "bench/kafkaclients/franz", "bench/chaos", "broker/internal/listener/kafka"},
	"go.etcd.io":                 {"bench/driver/etcd"},
	"go.uber.org/zap":            {"bench/driver/etcd"},
	"github.com/rabbitmq":        {"bench/driver/rabbitmq"},
	"github.com/libp2p/go-yamux": {"protocol/mux"},
	"gonum.org":                  {"bench/report", "bench/chaos/report", "bench/fleet/report"},
	"github.com/anishathalye":    {"bench/verify/linear"},
	// Whoever does not ask for traces does not get OpenTelemetry.
	"go.opentelemetry.io":     {"client/tracing"},
	module + "client/tracing": nil,
	// bench/hostile must be able to break every rule that the SDK keeps, and keyvalue to stay with a deposed leader.
	"github.com/quic-go/quic-go": {"broker/internal/transport", "client/internal", "internal/pathmtu", "bench/hostile", "bench/chaos/keyvalue"},
}

func TestImportGraph(t *testing.T) {
	out, err := exec.CommandContext(t.Context(), "go", "list", "-f", `{{.ImportPath}} {{join .Imports " "}}`, "./...").Output()
	if err != nil {
		t.Fatal(err)
	}
	lines := bufio.NewScanner(bytes.NewReader(out))
	lines.Buffer(nil, 1<<20)
	for lines.Scan() {
		fields := strings.Fields(lines.Text())
		from := strings.TrimPrefix(fields[0], module)
		for _, imp := range fields[1:] {
			checkImport(t, from, imp)
		}
	}
}

func checkImport(t *testing.T, from, imp string) {
	for dep, who := range keepers {
		if strings.HasPrefix(imp, dep) && !slices.ContainsFunc(who, func(p string) bool { return under(from, p) }) {
			t.Errorf("%s imports %s; only %v may", from, imp, who)
		}
	}
	to, ours := strings.CutPrefix(imp, module)
	if !ours || to == "internal/xslices" { // like the standard library, it is open to all
		return
	}
	for _, rule := range allowed {
		if !under(from, rule.from) {
			continue
		}
		if !slices.ContainsFunc(rule.to, func(p string) bool { return under(to, p) }) {
			t.Errorf("%s imports %s; %s may import only %v", from, to, rule.from, rule.to)
		}
		return
	}
}

func under(path, prefix string) bool { return path == prefix || strings.HasPrefix(path, prefix+"/") }

// Sizes above these are alarms: the file or the function has more than one thought.
const (
	maxFileLines     = 800
	maxFunctionLines = 70
)

func TestFilesAndFunctionsAreSmall(t *testing.T) {
	eachGoFile(t, func(path string, text []byte, set *token.FileSet, file *ast.File) {
		if strings.HasSuffix(path, "_test.go") {
			return
		}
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
		if !strings.HasSuffix(path, "_test.go") {
			documented[dir] = documented[dir] || file.Doc != nil
		}
	})
	for dir, ok := range documented {
		if !ok {
			t.Errorf("package in %s has no package comment", dir)
		}
	}
}

func eachGoFile(t *testing.T, visit func(string, []byte, *token.FileSet, *ast.File)) {
	t.Helper()
	err := filepath.WalkDir(".", func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() || !strings.HasSuffix(path, ".go") {
			return err
		}
		text, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		set := token.NewFileSet()
		file, err := parser.ParseFile(set, path, text, parser.ParseComments)
		if err == nil {
			visit(path, text, set, file)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
}

// TestShownProgramsAreCompiled keeps each program in the manual a part, without its indentation, of the one that the compiler sees.
func TestShownProgramsAreCompiled(t *testing.T) {
	programs := 0
	for _, name := range append(manual(t), "README.md") {
		page, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		for _, rest := range strings.Split(string(page), "<!-- example: ")[1:] {
			programs++
			path, rest, _ := strings.Cut(rest, " -->")
			shown, _, _ := strings.Cut(strings.TrimPrefix(rest, "\n```go\n"), "```\n<!-- end -->")
			compiled, err := os.ReadFile(path)
			if err != nil {
				t.Fatal(err)
			}
			if shown == "" || !strings.Contains(strings.ReplaceAll(string(compiled), "\n\t", "\n"), "\n"+shown) {
				t.Errorf("the program in %s is not in %s", name, path)
			}
		}
	}
	if programs < 2 {
		t.Errorf("the manual shows %d programs", programs)
	}
}

// manual returns the pages of docs/.
func manual(t *testing.T) []string {
	t.Helper()
	pages, err := filepath.Glob("docs/*.md")
	if err != nil || len(pages) == 0 {
		t.Fatal("no pages", err)
	}
	return pages
}

// In the manual two forms in backticks are promises: a path from the root (`broker/internal/replica/fsm/apply.go`, `docs/adr`) and a
// name with its package (`fsm.New`, `fsm.Machine.Update`, `fsm.Config.Dir`). What is in a fenced block is not looked at.
var (
	fencedBlock = regexp.MustCompile("(?ms)^```.*?^```$")
	inlineCode  = regexp.MustCompile("`([^`\n]+)`")
	pathForm    = regexp.MustCompile(`^(broker|client|protocol|internal|bench|cmd|docs)/\S+$|^\S+_test\.go$`)
	nameForm    = regexp.MustCompile(`^[A-Za-z]\w*(\.[A-Za-z_]\w*){1,2}$`)
	// otherForm looks like a name and is none: a key of the configuration (package broker checks those), a file, or Kafka's.
	otherForm = regexp.MustCompile(`^(tls|auth|limits|log|raft|topics|moves|alarms|kafka|mqtt)\.[a-z_]+$|\.(json|key|pem|yaml|md|service|gz)$|^metadata\.version$|^transaction\.timeout\.ms$`)
)

// TestManualNamesExist keeps the manual true where a machine can tell.
func TestManualNamesExist(t *testing.T) {
	names, checked := declaredNames(t), 0
	for _, guide := range manual(t) {
		text, err := os.ReadFile(guide)
		if err != nil {
			t.Fatal(err)
		}
		for i, line := range strings.Split(string(text), "\n") {
			if len(line) > 120 || strings.ContainsFunc(line, func(r rune) bool { return r > '~' }) {
				t.Errorf("%s:%d is longer than 120 bytes or not ASCII", guide, i+1)
			}
		}
		for _, m := range inlineCode.FindAllStringSubmatch(fencedBlock.ReplaceAllString(string(text), ""), -1) {
			switch code := m[1]; {
			case pathForm.MatchString(code):
				if _, err := os.Stat(code); err != nil {
					t.Errorf("%s names %s: %v", guide, code, err)
				}
				checked++
			case nameForm.MatchString(code) && !otherForm.MatchString(code):
				if !names[code] {
					t.Errorf("%s names %s, which no package declares", guide, code)
				}
				checked++
			}
		}
	}
	if checked == 0 {
		t.Error("the manual names nothing of the code: has the form changed?")
	}
}

// TestArchitectureShowsTheImports compares the list of the broker's packages in docs/architecture.md with the sources.
func TestArchitectureShowsTheImports(t *testing.T) {
	const internal = "broker/internal/"
	imports := map[string][]string{}
	eachGoFile(t, func(path string, _ []byte, _ *token.FileSet, file *ast.File) {
		from, ours := strings.CutPrefix(filepath.ToSlash(filepath.Dir(path)), internal)
		if !ours || strings.Contains(from, "/") || strings.HasSuffix(path, "_test.go") {
			return
		}
		to := imports[from]
		for _, imp := range file.Imports {
			if name, ok := strings.CutPrefix(strings.Trim(imp.Path.Value, `"`), module+internal); ok && !slices.Contains(to, name) {
				to = append(to, name)
			}
		}
		slices.Sort(to)
		imports[from] = to
	})
	const drawing = "docs/architecture.md"
	guide, err := os.ReadFile(drawing)
	if err != nil {
		t.Fatal(err)
	}
	_, list, _ := strings.Cut(string(guide), "```imports\n")
	list, _, _ = strings.Cut(list, "```")
	list = regexp.MustCompile(`,\n +`).ReplaceAllString(list, ", ") // a long entry continues on the next line
	for _, line := range strings.Split(strings.TrimSpace(list), "\n") {
		from, to, _ := strings.Cut(line, "->")
		from = strings.TrimSpace(from)
		if got, want := strings.TrimSpace(to), strings.Join(imports[from], ", "); got != want {
			t.Errorf("%s shows %s -> %s, the sources have %s", drawing, from, got, want)
		}
		delete(imports, from)
	}
	for from := range imports {
		t.Errorf("%s does not show %s", drawing, from)
	}
}

// Links as they are written in Markdown, and pages of the manual that other files name.
var (
	markdownLink = regexp.MustCompile(`\]\(([^)\s]*)\)`)
	heading      = regexp.MustCompile(`(?m)^#+ (.*)$`)
	notInAnchor  = regexp.MustCompile(`[^\w -]`)
	namedPage    = regexp.MustCompile(`\bdocs/[\w/-]+\.md\b`)
)

// TestLinksLeadSomewhere follows the relative links of all Markdown files, with their anchors, and looks for the pages that other files name.
func TestLinksLeadSomewhere(t *testing.T) {
	err := filepath.WalkDir(".", func(path string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.IsDir() && path != "." && (strings.HasPrefix(d.Name(), ".") || path == "bin" || d.Name() == "node_modules"):
			return filepath.SkipDir
		case !d.Type().IsRegular() || !slices.Contains([]string{".md", ".go", ".tf", ".service", "", ".yml", ".yaml"}, filepath.Ext(path)):
			return nil
		}
		text, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		for _, page := range namedPage.FindAllString(string(text), -1) {
			if _, err := os.Stat(page); err != nil {
				t.Errorf("%s names %s: %v", path, page, err)
			}
		}
		if filepath.Ext(path) == ".md" {
			for _, m := range markdownLink.FindAllStringSubmatch(fencedBlock.ReplaceAllString(string(text), ""), -1) {
				checkLink(t, path, m[1])
			}
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}

func checkLink(t *testing.T, from, link string) {
	t.Helper()
	if strings.Contains(link, "://") {
		return
	}
	file, anchor, anchored := strings.Cut(link, "#")
	to := filepath.Join(filepath.Dir(from), file)
	if file == "" {
		to = from
	}
	if _, err := os.Stat(to); err != nil {
		t.Errorf("%s links to %s: %v", from, link, err)
		return
	}
	if !anchored {
		return
	}
	text, err := os.ReadFile(to)
	if err != nil {
		t.Errorf("%s links to %s: %v", from, link, err)
		return
	}
	for _, h := range heading.FindAllStringSubmatch(fencedBlock.ReplaceAllString(string(text), ""), -1) {
		if strings.ReplaceAll(notInAnchor.ReplaceAllString(strings.ToLower(h[1]), ""), " ", "-") == anchor {
			return
		}
	}
	t.Errorf("%s links to %s, and there is no such heading", from, link)
}

// declaredNames returns every pkg.Name and, of types, pkg.Type.Member, exported or not.
func declaredNames(t *testing.T) map[string]bool {
	names := map[string]bool{}
	eachGoFile(t, func(path string, _ []byte, _ *token.FileSet, file *ast.File) {
		if strings.HasSuffix(path, "_test.go") {
			return
		}
		pkg := file.Name.Name + "."
		for _, d := range file.Decls {
			switch d := d.(type) {
			case *ast.FuncDecl:
				names[pkg+receiver(d)+d.Name.Name] = true
			case *ast.GenDecl:
				for _, spec := range d.Specs {
					declare(names, pkg, spec)
				}
			}
		}
	})
	return names
}

// receiver returns "Type." of a method and "" of a function.
func receiver(fn *ast.FuncDecl) string {
	if fn.Recv == nil {
		return ""
	}
	typ := fn.Recv.List[0].Type
	if star, ok := typ.(*ast.StarExpr); ok {
		typ = star.X
	}
	if id, ok := typ.(*ast.Ident); ok {
		return id.Name + "."
	}
	return "?." // of a generic type: not a form that is checked
}

func declare(names map[string]bool, pkg string, spec ast.Spec) {
	switch s := spec.(type) {
	case *ast.ValueSpec:
		for _, n := range s.Names {
			names[pkg+n.Name] = true
		}
	case *ast.TypeSpec:
		names[pkg+s.Name.Name] = true
		var members *ast.FieldList
		switch typ := s.Type.(type) {
		case *ast.StructType:
			members = typ.Fields
		case *ast.InterfaceType:
			members = typ.Methods
		default:
			return
		}
		for _, f := range members.List {
			for _, n := range f.Names {
				names[pkg+s.Name.Name+"."+n.Name] = true
			}
		}
	}
}
