package sim

import (
	_ "embed"
	"regexp"
	"slices"
	"strings"

	"github.com/trunkline/trunkline/broker/sim/model"
)

//go:embed expected.txt
var expectedText string

// defect is a line of expected.txt.
type defect struct {
	name    string
	pattern *regexp.Regexp
}

var expected = func() (all []defect) {
	for line := range strings.Lines(expectedText) {
		if name, pattern, ok := strings.Cut(strings.TrimSpace(line), " "); ok && !strings.HasPrefix(name, "#") {
			all = append(all, defect{name, regexp.MustCompile(strings.TrimSpace(pattern))})
		}
	}
	return all
}()

// classify returns the name of the known defect that a violation shows, or else the violation's rule.
func classify(v model.Violation) (name string, known bool) {
	for _, d := range expected {
		if d.pattern.MatchString(v.String()) {
			return d.name, true
		}
	}
	return v.Rule, false
}

// unexpected returns the first violation of each rule that no known defect explains.
func (r result) unexpected() (found []model.Violation) {
	seen := map[string]bool{}
	for _, v := range r.Violations {
		if name, known := classify(v); !known && !seen[name] {
			seen[name], found = true, append(found, v)
		}
	}
	return found
}

// shows returns the first violation that has a name, as classify gives it.
func (r result) shows(name string) (model.Violation, bool) {
	for _, v := range r.Violations {
		if got, _ := classify(v); got == name {
			return v, true
		}
	}
	return model.Violation{}, false
}

// names returns what classify calls the violations, each once.
func (r result) names() (names []string) {
	for _, v := range r.Violations {
		if name, _ := classify(v); !slices.Contains(names, name) {
			names = append(names, name)
		}
	}
	return names
}
