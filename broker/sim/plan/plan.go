// Package plan generates, prints, parses and shrinks the scripts that the simulator runs.
//
// A plan has one step per line. The first one describes the cluster:
//
//	cluster brokers=3 mqtt
//	create topic=acme.t1 kind=queue partitions=2
//	work app=acme1 topic=acme.t1 for=10s &
//	publish app=acme2 topic=acme.t1 key=k1 delay=2s
//
// As in a shell, a step that ends in & runs in the background. No step depends on another: one that finds nothing to do
// does nothing, and a fault or a restriction ends by itself. Any subset of a plan is therefore a plan.
package plan

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"
)

// Plan is a list of steps.
type Plan []Step

// Step is one action of an application, the operator or the environment.
type Step struct {
	Verb       string
	Args       []string // name=value, or only the name of a flag
	Background bool
}

// Parse reads the result of [Plan.String]. It skips empty lines and comments, which begin with #.
func Parse(text string) (Plan, error) {
	var p Plan
	for i, line := range strings.Split(strings.TrimPrefix(text, "\ufeff"), "\n") {
		line, _, _ = strings.Cut(line, "#")
		line, background := strings.CutSuffix(strings.TrimSpace(line), "&")
		words := strings.Fields(line)
		if len(words) == 0 {
			continue
		}
		s := Step{Verb: words[0], Args: words[1:], Background: background}
		if err := s.validate(); err != nil {
			return nil, fmt.Errorf("line %d: %w", i+1, err)
		}
		if (s.Verb == "cluster") != (len(p) == 0) {
			return nil, fmt.Errorf("line %d: the first step, and no other, must be cluster", i+1)
		}
		p = append(p, s)
	}
	if len(p) == 0 {
		return nil, fmt.Errorf("the plan has no steps")
	}
	return p, nil
}

func (p Plan) String() string {
	var text strings.Builder
	for _, s := range p {
		fmt.Fprintln(&text, s)
	}
	return text.String()
}

func (s Step) String() string {
	words := append([]string{s.Verb}, s.Args...)
	if s.Background {
		words = append(words, "&")
	}
	return strings.Join(words, " ")
}

// Has reports whether the step has an argument or a flag.
func (s Step) Has(name string) bool {
	return slices.ContainsFunc(s.Args, func(arg string) bool { return nameOf(arg) == name })
}

// Text returns the value of an argument. Like the next two methods, it returns the zero value if that is missing.
func (s Step) Text(name string) string {
	for _, arg := range s.Args {
		if value, ok := strings.CutPrefix(arg, name+"="); ok {
			return value
		}
	}
	return ""
}

// Int returns a number, which may end in K for 1024.
func (s Step) Int(name string) int {
	n, _ := parseInt(s.Text(name)) // Parse has checked it.
	return n
}

// Duration returns a value such as 2s.
func (s Step) Duration(name string) time.Duration {
	d, _ := time.ParseDuration(s.Text(name)) // Parse has checked it.
	return d
}

func parseInt(text string) (int, error) {
	if digits, ok := strings.CutSuffix(text, "K"); ok {
		n, err := strconv.Atoi(digits)
		return n << 10, err
	}
	return strconv.Atoi(text)
}

func nameOf(arg string) string {
	name, _, _ := strings.Cut(arg, "=")
	return name
}
