package keyscan

import (
	"bytes"
	"hash/maphash"
	"math/bits"
	"slices"

	"github.com/trunkline/trunkline/protocol/wire"
)

// seed never leaves the process, so nobody can test a guessed key against a file of the index.
var seed = maphash.MakeSeed()

var separator = []byte("/")

// shape says which parts of a key a filter compares.
type shape struct {
	kind    wire.FilterKind
	levels  string // has '=' for each whole level that is compared, and '+' for each that is not
	open    bool   // the pattern ends with "#"
	partial int    // the bytes of a prefix after its whole levels
}

// shapeOf returns the shape of a valid filter, and false if an index cannot narrow the filter down.
func shapeOf(f wire.KeyFilter) (shape, bool) {
	switch {
	case f.Kind == wire.FilterReply:
		return shape{}, false
	case f.Kind == wire.FilterPrefix:
		levels := bytes.Repeat([]byte("="), bytes.Count(f.Text, separator))
		return shape{kind: f.Kind, levels: string(levels), partial: len(f.Text) - bytes.LastIndexByte(f.Text, '/') - 1}, len(f.Text) > 0
	case f.Kind == wire.FilterExact || !bytes.ContainsAny(f.Text, "+#"):
		return shape{kind: wire.FilterExact}, true
	}
	var levels []byte
	for level := range bytes.SplitSeq(f.Text, separator) {
		switch string(level) {
		case "#":
		case "+":
			levels = append(levels, '+')
		default:
			levels = append(levels, '=')
		}
	}
	return shape{kind: f.Kind, levels: string(levels), open: f.Text[len(f.Text)-1] == '#'}, len(levels) > 0
}

// hash returns the same value for the text of a filter and for every key that the filter matches. It reports false if
// no filter of this shape matches the key.
func (s *shape) hash(key []byte) (uint32, bool) {
	var sum uint64
	more := true
	for i := range len(s.levels) {
		if !more {
			return 0, false
		}
		var level []byte
		if level, key, more = bytes.Cut(key, separator); s.levels[i] == '=' {
			sum = mix(sum, level)
		}
	}
	switch {
	case s.kind == wire.FilterPattern:
		return uint32(sum), s.open || !more
	case s.kind == wire.FilterExact:
		return uint32(mix(sum, key)), true
	case !more || len(key) < s.partial:
		return 0, false
	}
	return uint32(mix(sum, key[:s.partial])), true
}

func mix(sum uint64, text []byte) uint64 {
	return bits.RotateLeft64(sum, 23) + maphash.Bytes(seed, text)
}

// query has the ascending hashes of filters by their shapes. It is empty if the index cannot serve all the filters.
type query map[shape][]uint32

func newQuery(filters []wire.KeyFilter) query {
	q := query{}
	for _, f := range filters {
		s, ok := shapeOf(f)
		hash, _ := s.hash(f.Text)
		if q[s] = append(q[s], hash); !ok || len(q) > maxTables {
			return nil
		}
	}
	for s, hashes := range q {
		slices.Sort(hashes)
		q[s] = slices.Compact(hashes)
	}
	return q
}
