package state

import (
	"slices"

	"github.com/trunkline/trunkline/protocol"
)

// span is the offsets from from on, below to.
type span struct{ from, to protocol.Offset }

// spans is a set of offsets: disjoint spans that do not touch, in order.
type spans []span

// find returns the first span that ends above o.
func (s spans) find(o protocol.Offset) int {
	i, _ := slices.BinarySearchFunc(s, o, func(x span, o protocol.Offset) int {
		if x.to > o {
			return 1
		}
		return -1
	})
	return i
}

func (s spans) has(o protocol.Offset) bool {
	i := s.find(o)
	return i < len(s) && s[i].from <= o
}

// next returns the first offset from o on that is not in the set.
func (s spans) next(o protocol.Offset) protocol.Offset {
	if i := s.find(o); i < len(s) && s[i].from <= o {
		return s[i].to
	}
	return o
}

// add adds [from, to).
func (s *spans) add(from, to protocol.Offset) {
	if from >= to {
		return
	}
	i := s.find(from)
	if i > 0 && (*s)[i-1].to == from { // it touches the one before
		i--
	}
	end := i
	for end < len(*s) && (*s)[end].from <= to {
		from, to = min(from, (*s)[end].from), max(to, (*s)[end].to)
		end++
	}
	*s = slices.Replace(*s, i, end, span{from, to})
}

// removeBelow removes all offsets below o.
func (s *spans) removeBelow(o protocol.Offset) {
	i := s.find(o)
	*s = slices.Delete(*s, 0, i)
	if len(*s) > 0 {
		(*s)[0].from = max((*s)[0].from, o)
	}
}
