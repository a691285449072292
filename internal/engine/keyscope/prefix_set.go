package keyscope

import (
	"slices"
	"sort"
	"strings"

	"github.com/trunkline/trunkline/protocol/wire"
)

// prefixSet is a sorted list of prefixes of which none begins with another, so a text has at most one of them.
type prefixSet []string

func newPrefixSet(prefixes []string) (set prefixSet) {
	slices.Sort(prefixes)
	for _, p := range prefixes {
		if len(set) == 0 || !strings.HasPrefix(p, set[len(set)-1]) {
			set = append(set, p)
		}
	}
	return set
}

func hasPrefix(text []byte, prefix string) bool {
	return len(text) >= len(prefix) && string(text[:len(prefix)]) == prefix
}

// from returns the prefixes of the texts that are at least text.
func (s prefixSet) from(text []byte) prefixSet {
	return s[sort.Search(len(s), func(i int) bool { return s[i] >= string(text) || hasPrefix(text, s[i]) }):]
}

// contains reports whether text begins with one of the prefixes.
func (s prefixSet) contains(text []byte) bool {
	rest := s.from(text)
	return len(rest) > 0 && hasPrefix(text, rest[0])
}

// intersect returns the set of the texts that are in s and begin with prefix.
func (s prefixSet) intersect(prefix []byte) prefixSet {
	p := string(prefix)
	if s.contains(prefix) {
		return prefixSet{p}
	}
	rest := s.from(prefix)
	return rest[:sort.Search(len(rest), func(i int) bool { return !strings.HasPrefix(rest[i], p) })]
}

func (s prefixSet) covers(other prefixSet) bool {
	return !slices.ContainsFunc(other, func(p string) bool { return !s.contains([]byte(p)) })
}

func (s prefixSet) filters(kind wire.FilterKind) []wire.KeyFilter {
	filters := make([]wire.KeyFilter, len(s))
	for i, p := range s {
		filters[i] = wire.KeyFilter{Kind: kind, Text: []byte(p)}
	}
	return filters
}
