package trunkline_test

import (
	"go/ast"
	"go/token"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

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

// manual returns the hand-written pages of docs/, for users and for contributors.
func manual(t *testing.T) (pages []string) {
	t.Helper()
	for _, pattern := range []string{"docs/*.md", "docs/internals/*.md"} {
		found, err := filepath.Glob(pattern)
		if err != nil || len(found) == 0 {
			t.Fatal("no pages", pattern, err)
		}
		pages = append(pages, found...)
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
	// otherForm looks like a name and is none: a key of the configuration (see keyForm), a file, a topic, or Kafka's.
	otherForm = regexp.MustCompile(`^(tls|auth|limits|log|raft|topics|moves|alarms|kafka|mqtt|archive|restore)\.[a-z_]+$|\.(json|key|pem|yaml|md|service|token|gz|dead)$|^metadata\.version$|^transaction\.timeout\.ms$`)
)

// TestManualNamesExist keeps the manual true where a machine can tell.
func TestManualNamesExist(t *testing.T) {
	names, checked := declaredNames(t), 0
	for _, guide := range append(manual(t), "CHANGELOG.md") {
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

// keyForm and metricForm match what a page presents as a key of the configuration or as a metric.
var (
	keyForm    = regexp.MustCompile("`((?:tls|auth|limits|log|raft|topics|moves|alarms|kafka|mqtt|archive|restore)\\.[a-z_]+)`")
	metricForm = regexp.MustCompile(`(trunkline_[a-z_]*[a-z])`)
)

// TestManualNamesOnlyKeysAndMetricsThatExist finds those that were renamed. Other tests keep the references current.
func TestManualNamesOnlyKeysAndMetricsThatExist(t *testing.T) {
	forms := map[string]*regexp.Regexp{"docs/reference/configuration.md": keyForm, "docs/reference/metrics.md": metricForm}
	for reference, form := range forms {
		table := read(t, reference)
		for _, page := range append(manual(t), "docs/reference/configuration.md", "docs/reference/errors.md") {
			for _, m := range form.FindAllStringSubmatch(read(t, page), -1) {
				if !strings.Contains(table, "\n| `"+m[1]+"` |") {
					t.Errorf("%s names %s, which is not in %s", page, m[1], reference)
				}
			}
		}
	}
}

func read(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// history matches what dates a page: another release, a commit, a numbered cluster level or a figure marked as stale.
var history = regexp.MustCompile(`(?i)\b(this|earlier|previous|older|old|last) (releases?|SDKs?)\b|` +
	`\b(releases?|trunkline) v?\d+\.\d|\b(release|commit) [0-9a-f]{7,}\b|\blevels? \d|\(older\)`)

// TestOnlyUpgradingMentionsOtherReleases keeps the rest of the manual about a new cluster of the current release.
func TestOnlyUpgradingMentionsOtherReleases(t *testing.T) {
	for _, name := range append(manual(t), "README.md") {
		page, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		text := string(page)
		if name == "docs/brokers.md" {
			before, rest, _ := strings.Cut(text, "\n## Upgrading\n")
			upgrading, after, _ := strings.Cut(rest, "\n## ")
			if len(mentionsOfHistory(upgrading)) == 0 {
				t.Errorf("%s mentions no release or level under Upgrading: has the wording changed?", name)
			}
			text = before + "\n" + after
		}
		if found := mentionsOfHistory(text); len(found) > 0 {
			t.Errorf("%s says %q: releases and levels belong in CHANGELOG.md or docs/brokers.md#upgrading", name, found)
		}
	}
}

func mentionsOfHistory(text string) []string {
	return history.FindAllString(strings.Join(strings.Fields(text), " "), -1)
}

// Links as they are written in Markdown, and pages of the manual that other files name.
var (
	markdownLink = regexp.MustCompile(`\]\(([^)\s]*)\)`)
	heading      = regexp.MustCompile(`(?m)^#+ (.*)$`)
	notInAnchor  = regexp.MustCompile(`[^\w -]`)
	namedPage    = regexp.MustCompile(`(docs/[\w/-]+|CHANGELOG)\.md\b(#[\w-]+)?`)
)

// TestLinksLeadSomewhere follows the relative links of all Markdown files, with their anchors, and looks for the pages that other files name.
func TestLinksLeadSomewhere(t *testing.T) {
	err := walk(func(path string) error {
		if !slices.Contains([]string{".md", ".go", ".tf", ".service", "", ".yml", ".yaml"}, filepath.Ext(path)) {
			return nil
		}
		text, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		for _, page := range namedPage.FindAllString(string(text), -1) {
			checkLink(t, path, ".", page)
		}
		if filepath.Ext(path) == ".md" {
			for _, m := range markdownLink.FindAllStringSubmatch(fencedBlock.ReplaceAllString(string(text), ""), -1) {
				checkLink(t, path, filepath.Dir(path), m[1])
			}
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}

// checkLink follows a link of the file from, which is relative to dir.
func checkLink(t *testing.T, from, dir, link string) {
	t.Helper()
	if strings.Contains(link, "://") {
		return
	}
	file, anchor, anchored := strings.Cut(link, "#")
	to := filepath.Join(dir, file)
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
