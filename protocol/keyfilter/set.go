package keyfilter

import (
	"slices"
	"strings"

	"github.com/trunkline/trunkline/protocol/wire"
)

// Set is the set of keys that a filter matches, or that several filters match together. Unlike filters, sets are closed
// under intersection: no filter describes the keys that begin with "a" and match "+/b". A set is immutable and never empty.
// The zero value is not valid.
type Set struct {
	levels []level // at least one
	deeper bool    // any further levels may follow
	// plain excludes the keys that begin with "$". It is set only if the first level is anyLevel.
	plain bool
}

// level is a set of values for one level of a key. Two of them are either disjoint, or one covers the other.
type level struct {
	text string
	open bool // the value only has to begin with text
}

var anyLevel = level{open: true}

func (l level) covers(other level) bool {
	return l == other || l.open && strings.HasPrefix(other.text, l.text)
}

// SetOf returns the keys that a valid exact, prefix or pattern filter matches.
func SetOf(f wire.KeyFilter) Set {
	text, pattern := string(f.Text), f.Kind == wire.FilterPattern
	s := Set{levels: make([]level, 0, 1+strings.Count(text, "/"))}
	for part := range strings.SplitSeq(text, "/") {
		switch {
		case pattern && part == "#":
			s.deeper = true
		case pattern && part == "+":
			s.levels = append(s.levels, anyLevel)
		default:
			s.levels = append(s.levels, level{text: part})
		}
	}
	if len(s.levels) == 0 { // every key has a level, so "#" is "+/#"
		s.levels = append(s.levels, anyLevel)
	}
	s.plain = s.levels[0] == anyLevel
	if f.Kind == wire.FilterPrefix {
		s.levels[len(s.levels)-1].open, s.deeper = true, true
	}
	return s
}

// reserved reports whether all keys begin with "$".
func (s Set) reserved() bool { return strings.HasPrefix(s.levels[0].text, "$") }

// Overlaps reports whether a key is in both sets.
func (s Set) Overlaps(other Set) bool {
	if len(s.levels) > len(other.levels) {
		s, other = other, s
	}
	if len(s.levels) < len(other.levels) && !s.deeper || s.plain && other.reserved() || other.plain && s.reserved() {
		return false
	}
	for i, l := range s.levels {
		if !l.covers(other.levels[i]) && !other.levels[i].covers(l) {
			return false
		}
	}
	return true
}

// Intersect returns the keys that are in both sets, and reports whether there are any.
func (s Set) Intersect(other Set) (Set, bool) {
	if !s.Overlaps(other) {
		return Set{}, false
	}
	if len(s.levels) > len(other.levels) {
		s, other = other, s
	}
	both := Set{levels: slices.Clone(other.levels), deeper: s.deeper && other.deeper}
	for i, l := range s.levels {
		if both.levels[i].covers(l) {
			both.levels[i] = l
		}
	}
	both.plain = (s.plain || other.plain) && both.levels[0] == anyLevel
	return both, true
}

// Within reports whether each key of s is in one of the sets. They may share the work, as "a" and "a/+/#" do for "a/#".
// The answer is wrongly false only if they continue a prefix with every possible byte, one by one.
func (s Set) Within(union []Set) bool {
	if s.levels[0] == anyLevel && !s.plain {
		plain, reserved := s, s
		plain.plain, reserved.levels = true, slices.Concat([]level{{text: "$", open: true}}, s.levels[1:])
		return plain.Within(union) && reserved.Within(union)
	}
	// Consider the key of some depth that continues each open level with a byte that no set names. A set that has this key
	// has all keys of that depth.
	for depth, found := len(s.levels), true; found; depth++ {
		found = false
		for _, u := range union {
			if !u.coversAt(s, depth) {
				continue
			}
			if u.deeper || !s.deeper {
				return true
			}
			found = true
		}
	}
	return false
}

// coversAt reports whether s has all the keys of inner that have so many levels.
func (s Set) coversAt(inner Set, depth int) bool {
	if len(s.levels) > depth || len(s.levels) < depth && !s.deeper || s.plain && inner.reserved() {
		return false
	}
	for i, l := range s.levels {
		if l != anyLevel && (i >= len(inner.levels) || !l.covers(inner.levels[i])) {
			return false
		}
	}
	return true
}

// Cover is like the function [Cover]: it returns one or two exact or prefix filters that match at least the keys of s.
func (s Set) Cover() []wire.KeyFilter {
	var text []byte
	for _, l := range s.levels {
		if text = append(text, l.text...); l.open {
			return []wire.KeyFilter{{Kind: wire.FilterPrefix, Text: text}}
		}
		text = append(text, '/')
	}
	cover := []wire.KeyFilter{{Kind: wire.FilterExact, Text: slices.Clip(text[:len(text)-1])}}
	if s.deeper {
		cover = append(cover, wire.KeyFilter{Kind: wire.FilterPrefix, Text: text})
	}
	return cover
}

// Filters returns filters that match exactly the keys of s, or nil if there are no such filters.
func (s Set) Filters() []wire.KeyFilter {
	open := slices.IndexFunc(s.levels, func(l level) bool { return l.open })
	if open < 0 || open == len(s.levels)-1 && s.deeper && !s.plain {
		return s.Cover()
	}
	parts := make([]string, len(s.levels), len(s.levels)+1)
	for i, l := range s.levels {
		switch {
		case l == anyLevel:
			parts[i] = "+"
		case l.open || strings.ContainsAny(l.text, "+#"):
			return nil
		default:
			parts[i] = l.text
		}
	}
	if s.deeper {
		parts = append(parts, "#")
	}
	return []wire.KeyFilter{{Kind: wire.FilterPattern, Text: []byte(strings.Join(parts, "/"))}}
}
