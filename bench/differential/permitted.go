package differential

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/internal/xslices"
)

// Verdict says whether a permission covers a mismatch.
type Verdict int

const (
	// Unlisted means that the permission does not apply.
	Unlisted Verdict = iota
	// Tolerated means that the mismatch is ignored.
	Tolerated
	// Diverged is like Tolerated, but the systems are now in different states, so the sequence ends.
	Diverged
)

// If returns the verdict if the condition holds, and otherwise Unlisted.
func (v Verdict) If(condition bool) Verdict {
	if condition {
		return v
	}
	return Unlisted
}

// A Permission is a way in which Trunkline may differ from the peer. O is a mismatch with what is needed to judge it.
type Permission[O any] struct {
	Name string
	// Text says what differs, and why.
	Text string
	// Judge recognises the difference. It is nil if the answers never show it.
	Judge func(O) Verdict
}

// Permissions is the complete list for one peer.
type Permissions[O any] []Permission[O]

// Judge returns the mismatches that are not permitted, or nil. It returns an error if the systems have diverged.
func (ps Permissions[O]) Judge(step Step, mismatches []Mismatch, observe func(Mismatch) O) (*Difference, error) {
	var unlisted []Mismatch
	for _, m := range mismatches {
		switch name, v := ps.find(observe(m)); v {
		case Diverged:
			return nil, fmt.Errorf("permitted: %s", name)
		case Unlisted:
			unlisted = append(unlisted, m)
		}
	}
	if len(unlisted) == 0 {
		return nil, nil
	}
	if slices.ContainsFunc(unlisted, func(m Mismatch) bool { return m.Decisive }) {
		unlisted = slices.DeleteFunc(unlisted, func(m Mismatch) bool { return !m.Decisive })
	}
	return &Difference{step, unlisted}, nil
}

func (ps Permissions[O]) find(o O) (name string, v Verdict) {
	for _, p := range ps {
		if p.Judge == nil {
			continue
		}
		if v = p.Judge(o); v != Unlisted {
			return p.Name, v
		}
	}
	return "", Unlisted
}

// RequireListed checks that the items in a section of the manual are exactly these permissions.
func (ps Permissions[O]) RequireListed(t *testing.T, file, heading string) {
	page, err := os.ReadFile(file)
	require.NoError(t, err)
	_, section, _ := strings.Cut(string(page), "\n## "+heading+"\n")
	section, _, _ = strings.Cut(section, "\n## ")
	items := xslices.Map(strings.Split(section, "\n- ")[1:], func(item string) string { return strings.Join(strings.Fields(item), " ") })
	require.Equal(t, xslices.Map(ps, func(p Permission[O]) string { return "**" + p.Name + ".** " + p.Text }), items)
}
