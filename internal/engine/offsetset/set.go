// Package offsetset implements a compressed set of partition offsets.
//
// A set is a bitmap of 64-bit words. Empty words are left out and adjacent full words are stored once, so a range of
// any length takes at most 72 bytes, and a random mix takes 3 bits per offset. Equal sets have the same representation,
// which lets replicas compare their encodings.
package offsetset

import (
	"iter"
	"math"
	"math/bits"
	"slices"

	"github.com/trunkline/trunkline/protocol"
)

const (
	wordBits = 64
	full     = math.MaxUint64
)

// run is the words [from, to), which all have the same bits. Only a run of full words is longer than one word.
type run struct{ from, to, bits uint64 }

// Set is a set of offsets. The zero value is empty. A copy shares memory with the original; use Clone instead.
type Set struct {
	runs []run // in order, none empty, and no two full ones touch
}

// Range returns the set of the offsets [from, to).
func Range(from, to protocol.Offset) (s Set) {
	s.AddRange(from, to)
	return s
}

// Clone returns an independent copy.
func (s *Set) Clone() Set { return Set{slices.Clone(s.runs)} }

// Empty reports whether the set has no offsets.
func (s *Set) Empty() bool { return len(s.runs) == 0 }

// find returns the index of the first run that ends after word w.
func (s *Set) find(w uint64) int {
	low, high := 0, len(s.runs)
	for low < high {
		if mid := (low + high) / 2; s.runs[mid].to > w {
			high = mid
		} else {
			low = mid + 1
		}
	}
	return low
}

// Contains reports whether o is in the set.
func (s *Set) Contains(o protocol.Offset) bool {
	w := uint64(o) / wordBits
	i := s.find(w)
	return i < len(s.runs) && s.runs[i].from <= w && s.runs[i].bits>>(o%wordBits)&1 != 0
}

// First returns the lowest offset. It reports false if the set is empty.
func (s *Set) First() (protocol.Offset, bool) {
	if len(s.runs) == 0 {
		return 0, false
	}
	return offsetOf(s.runs[0].from, s.runs[0].bits), true
}

// offsetOf returns the offset of the lowest bit that is set in a word.
func offsetOf(word, set uint64) protocol.Offset {
	return protocol.Offset(word*wordBits + uint64(bits.TrailingZeros64(set)))
}

// Next returns the lowest offset from o on that is in the set, or math.MaxUint64 if there is none.
func (s *Set) Next(o protocol.Offset) protocol.Offset {
	w := uint64(o) / wordBits
	for _, r := range s.runs[s.find(w):] {
		if r.from > w {
			return offsetOf(r.from, r.bits)
		}
		if present := r.bits & (full << (o % wordBits)); present != 0 {
			return offsetOf(w, present)
		}
	}
	return math.MaxUint64
}

// End returns the offset after the highest one, or 0 if the set is empty.
func (s *Set) End() protocol.Offset {
	if len(s.runs) == 0 {
		return 0
	}
	last := s.runs[len(s.runs)-1]
	return protocol.Offset((last.to-1)*wordBits + uint64(bits.Len64(last.bits)))
}

// NextAbsent returns the lowest offset from o on that is not in the set.
func (s *Set) NextAbsent(o protocol.Offset) protocol.Offset {
	for i := s.find(uint64(o) / wordBits); i < len(s.runs) && s.runs[i].from <= uint64(o)/wordBits; i++ {
		r := s.runs[i]
		if absent := ^r.bits & (full << (o % wordBits)); absent != 0 {
			return offsetOf(r.from, absent)
		}
		o = protocol.Offset(r.to * wordBits)
	}
	return o
}

// CountFrom returns how many offsets from o on are in the set.
func (s *Set) CountFrom(o protocol.Offset) (n uint64) {
	w := uint64(o) / wordBits
	for _, r := range s.runs[s.find(w):] {
		n += (r.to - max(r.from, w)) * uint64(bits.OnesCount64(r.bits))
		if r.from <= w {
			n -= uint64(bits.OnesCount64(r.bits &^ (full << (o % wordBits))))
		}
	}
	return n
}

// MaxRanges returns an upper bound of the number of ranges, in constant time.
func (s *Set) MaxRanges() int { return len(s.runs) * wordBits / 2 }

// Ranges yields the maximal ranges [from, to) of the set in order.
func (s *Set) Ranges() iter.Seq2[protocol.Offset, protocol.Offset] {
	return func(yield func(from, to protocol.Offset) bool) {
		var from, to protocol.Offset
		for _, r := range s.runs {
			for rest := r.bits; rest != 0; {
				start, after := offsetOf(r.from, rest), rest+rest&-rest // the addition clears the lowest group of ones
				if start != to {
					if from < to && !yield(from, to) {
						return
					}
					from = start
				}
				to, rest = offsetOf(r.to-1, after), rest&after
			}
		}
		if from < to {
			yield(from, to)
		}
	}
}

// Add adds o.
func (s *Set) Add(o protocol.Offset) { s.setBits(uint64(o)/wordBits, 1<<(o%wordBits), full) }

// Remove removes o.
func (s *Set) Remove(o protocol.Offset) { s.setBits(uint64(o)/wordBits, 1<<(o%wordBits), 0) }

// AddRange adds the offsets [from, to).
func (s *Set) AddRange(from, to protocol.Offset) { s.setRange(uint64(from), uint64(to), full) }

// RemoveBelow removes all offsets below o.
func (s *Set) RemoveBelow(o protocol.Offset) {
	if first, ok := s.First(); ok {
		s.setRange(uint64(first), uint64(o), 0)
	}
}

// setRange gives the bits [from, to) the value of those in fill, which is 0 or full.
func (s *Set) setRange(from, to, fill uint64) {
	if from >= to {
		return
	}
	first, last := from/wordBits, (to-1)/wordBits
	head, tail := uint64(full)<<(from%wordBits), uint64(full)>>(wordBits-1-(to-1)%wordBits)
	if first == last {
		s.setBits(first, head&tail, fill)
		return
	}
	s.setBits(first, head, fill)
	if first+1 < last {
		s.replace(run{first + 1, last, fill})
	}
	s.setBits(last, tail, fill)
}

// setBits gives the bits of word w that are in mask the value of those in fill.
func (s *Set) setBits(w, mask, fill uint64) {
	i, old := s.find(w), uint64(0)
	if i < len(s.runs) && s.runs[i].from <= w {
		old = s.runs[i].bits
	}
	switch changed := old&^mask | fill&mask; {
	case changed == old:
	case old != 0 && old != full && changed != 0 && changed != full:
		s.runs[i].bits = changed
	default:
		s.replace(run{w, w + 1, changed})
	}
}

// replace overwrites the words of r. It rebuilds the runs that overlap or touch them.
func (s *Set) replace(r run) {
	i := s.find(max(r.from, 1) - 1)
	end := i
	for end < len(s.runs) && s.runs[end].from <= r.to {
		end++
	}
	pieces := make([]run, 0, 3)
	if i < end {
		pieces = appendRun(pieces, run{s.runs[i].from, min(s.runs[i].to, r.from), s.runs[i].bits})
	}
	pieces = appendRun(pieces, r)
	if i < end {
		last := s.runs[end-1]
		pieces = appendRun(pieces, run{max(last.from, r.to), last.to, last.bits})
	}
	if i == 0 && len(pieces) < end && end < len(s.runs) { // sets are consumed from the front, which must move no memory
		s.runs = s.runs[end-len(pieces):]
		copy(s.runs, pieces)
		return
	}
	s.runs = slices.Replace(s.runs, i, end, pieces...)
}

// appendRun appends r unless it is empty, and keeps the invariant of Set.runs.
func appendRun(runs []run, r run) []run {
	switch last := len(runs) - 1; {
	case r.bits == 0 || r.from >= r.to:
		return runs
	case r.bits == full && last >= 0 && runs[last].bits == full && runs[last].to == r.from:
		runs[last].to = r.to
		return runs
	}
	return append(runs, r)
}

// Without returns the offsets of s that are not in other, in time proportional to the runs of both.
func (s *Set) Without(other *Set) Set {
	out, removed := make([]run, 0, len(s.runs)), other.runs
	for _, r := range s.runs {
		for r.from < r.to {
			for len(removed) > 0 && removed[0].to <= r.from {
				removed = removed[1:]
			}
			piece := r
			if len(removed) > 0 && removed[0].from <= r.from {
				piece.to, piece.bits = min(r.to, removed[0].to), r.bits&^removed[0].bits
			} else if len(removed) > 0 {
				piece.to = min(r.to, removed[0].from)
			}
			out, r.from = appendRun(out, piece), piece.to
		}
	}
	return Set{out}
}

// Intersect returns the offsets that are in both sets.
func (s *Set) Intersect(other *Set) Set { return s.Without(new(s.Without(other))) }

// Union returns the offsets that are in either set, in time proportional to the runs of both.
func (s *Set) Union(other *Set) Set {
	all := Set{[]run{{0, math.MaxUint64/wordBits + 1, full}}}
	absent := all.Without(s)
	return all.Without(new(absent.Without(other)))
}
