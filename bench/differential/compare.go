package differential

import (
	"cmp"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
)

// An Answer holds what a step has shown, by field. A field is a path, such as "Produce.Topics[a].Partitions[0].BaseOffset".
type Answer map[string]string

const (
	// FailureField is the only field of a step that could not be completed.
	FailureField = "Failure"
	// ViolationField begins the fields that describe a broken guarantee. They count even if both systems agree.
	ViolationField = "Guarantee"
	// Absent is the value of a field that only the other answer has.
	Absent = "(absent)"
)

// Result is the outcome of a sequence.
type Result struct {
	// Compared counts the steps that had no unlisted difference.
	Compared int
	// Difference is that of the next step, or nil.
	Difference *Difference
	// Stopped says why the remaining steps could not be compared, if there is no difference.
	Stopped error
}

// Mismatch is a field in which two answers differ.
type Mismatch struct {
	Field, Peer, Trunkline string
	// Decisive mismatches explain the others of their step, which are then not reported.
	Decisive bool
}

// Compare returns the mismatches of two answers, sorted by field.
func Compare(peer, trunkline Answer) (mismatches []Mismatch) {
	fields := maps.Clone(peer)
	maps.Copy(fields, trunkline)
	for _, field := range slices.Sorted(maps.Keys(fields)) {
		m := Mismatch{field, cmp.Or(peer[field], Absent), cmp.Or(trunkline[field], Absent), field == FailureField}
		if m.Peer != m.Trunkline || strings.HasPrefix(field, ViolationField) {
			mismatches = append(mismatches, m)
		}
	}
	return mismatches
}

// Difference is a step whose answers differ in a way that is not permitted.
type Difference struct {
	Step       Step
	mismatches []Mismatch
}

func (d *Difference) describe(peer string) string {
	const shown = 8
	var b strings.Builder
	for _, m := range d.mismatches[:min(len(d.mismatches), shown)] {
		fmt.Fprintf(&b, "# %s: %s %.200s, Trunkline %.200s\n", m.Field, peer, m.Peer, m.Trunkline)
	}
	if len(d.mismatches) > shown {
		fmt.Fprintf(&b, "# and %d more fields\n", len(d.mismatches)-shown)
	}
	return b.String()
}

// blamesPeer reports whether the only difference is that the peer has broken a guarantee that Trunkline has kept.
func (d *Difference) blamesPeer() bool {
	return !slices.ContainsFunc(d.mismatches, func(m Mismatch) bool { return !strings.HasPrefix(m.Field, ViolationField) || m.Trunkline != Absent })
}

var listKeys = regexp.MustCompile(`\[[^]]*]`)

// Kind is the same for differences that are likely to have one cause.
func (d *Difference) Kind() string {
	m := d.mismatches[0]
	kind := d.Step.Verb() + " " + listKeys.ReplaceAllString(m.Field, "")
	if m.Decisive {
		kind += " " + m.Peer + " " + m.Trunkline
	}
	return kind
}
