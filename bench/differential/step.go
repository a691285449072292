package differential

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// A Step is a verb, followed by flags and arguments of the form name=value. Every argument has a default, and every step
// has a defined result in every state, so that a sequence stays valid when parts of it are removed.
type Step []string

// A Sequence is a list of steps. As text, it has one step per line, and comments that begin with #.
type Sequence []Step

// Parse reads the text of a sequence.
func Parse(text string, verbs []string) (seq Sequence, err error) {
	for line := range strings.Lines(text) {
		step := Step(strings.Fields(line))
		if len(step) == 0 || strings.HasPrefix(step[0], "#") {
			continue
		}
		if !slices.Contains(verbs, step.Verb()) {
			return nil, fmt.Errorf("unknown verb in %q", step)
		}
		seq = append(seq, step)
	}
	return seq, nil
}

func (q Sequence) String() string {
	var b strings.Builder
	for _, step := range q {
		fmt.Fprintln(&b, step)
	}
	return b.String()
}

func (s Step) String() string { return strings.Join(s, " ") }

// Verb returns the first word.
func (s Step) Verb() string { return s[0] }

// Has reports whether the step has a flag.
func (s Step) Has(flag string) bool { return slices.Contains(s[1:], flag) }

// Lookup returns the value of an argument.
func (s Step) Lookup(name string) (string, bool) {
	for _, word := range s[1:] {
		if value, ok := strings.CutPrefix(word, name+"="); ok {
			return value, true
		}
	}
	return "", false
}

// Text returns the value of an argument, or a default.
func (s Step) Text(name, otherwise string) string {
	if value, ok := s.Lookup(name); ok {
		return value
	}
	return otherwise
}

// List is Text for values that are separated by commas.
func (s Step) List(name, otherwise string) []string {
	return strings.Split(s.Text(name, otherwise), ",")
}

// Number is Text for an integer.
func (s Step) Number(name string, otherwise int64) int64 {
	if n, err := strconv.ParseInt(s.Text(name, ""), 10, 64); err == nil {
		return n
	}
	return otherwise
}
