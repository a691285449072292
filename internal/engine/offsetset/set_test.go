package offsetset

import (
	"math"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/internal/testsize"
	"github.com/trunkline/trunkline/protocol"
)

const modelSize = 700

// mutate applies a random change to a set and to its model.
func mutate(random *rand.Rand, s *Set, model []bool) {
	from := random.IntN(modelSize)
	to := min(modelSize, from+random.IntN(1<<random.IntN(9)))
	switch n := random.IntN(20); {
	case n < 5:
		s.Add(protocol.Offset(from))
		model[from] = true
	case n < 13:
		s.Remove(protocol.Offset(from))
		model[from] = false
	case n < 19:
		s.AddRange(protocol.Offset(from), protocol.Offset(to))
		copy(model[from:], slices.Repeat([]bool{true}, to-from))
	default:
		s.RemoveBelow(protocol.Offset(from))
		clear(model[:from])
	}
}

func requireModel(t *testing.T, s *Set, model []bool) {
	t.Helper()
	var rebuilt, fromRanges, decoded Set
	count, absent := uint64(0), protocol.Offset(modelSize)
	present, end := protocol.Offset(math.MaxUint64), protocol.Offset(0)
	for n, in := range slices.Backward(model) {
		o := protocol.Offset(n)
		if in {
			rebuilt.Add(o)
			count++
			present, end = o, max(end, o+1)
		} else {
			absent = o
		}
		if s.Contains(o) != in || s.CountFrom(o) != count || s.NextAbsent(o) != absent || s.Next(o) != present {
			t.Fatalf("the set differs from its model at offset %d", o)
		}
	}
	require.Equal(t, end, s.End())
	first, ok := s.First()
	require.Equal(t, count > 0, ok)
	require.EqualValues(t, max(0, slices.Index(model, true)), first)
	ranges := 0
	for from, to := range s.Ranges() {
		require.False(t, s.Contains(to))
		fromRanges.AddRange(from, to)
		ranges++
	}
	require.LessOrEqual(t, ranges, s.MaxRanges())
	encoded := s.Append(nil)
	require.NoError(t, decoded.UnmarshalBinary(encoded))
	require.LessOrEqual(t, len(encoded), s.MaxEncodedSize())
	for _, equal := range []*Set{&rebuilt, &fromRanges, &decoded} {
		require.Equal(t, encoded, equal.Append(nil))
	}
}

func TestSetFollowsAModel(t *testing.T) {
	for seed := range testsize.Seeds(30, 4) {
		random := rand.New(rand.NewPCG(seed, 0))
		var a, b Set
		inA, inB := make([]bool, modelSize), make([]bool, modelSize)
		for range 60 {
			mutate(random, &a, inA)
			mutate(random, &b, inB)
			requireModel(t, &a, inA)
			rest, inRest := a.Without(&b), slices.Clone(inA)
			for o, in := range inB {
				inRest[o] = inRest[o] && !in
			}
			requireModel(t, &rest, inRest)
		}
	}
}

func TestLongRangesAreSmall(t *testing.T) {
	s := Range(5, 1<<50)
	s.Remove(1 << 40)
	require.Len(t, s.runs, 4)
	require.EqualValues(t, 1<<50-6, s.CountFrom(0))
}

func TestMalformedEncodings(t *testing.T) {
	for _, b := range [][]byte{{0}, {0x80}, {0, 0, 1}, {0, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x7f}} {
		require.Error(t, new(Set).UnmarshalBinary(b), b)
	}
}
