package keyfilter

import (
	"math/big"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/protocol/batch"
	"github.com/trunkline/trunkline/protocol/wire"
)

// universe has a witness for every difference between the filters of randomSetFilter: its keys go one level deeper, and
// continue each of their levels with a byte that they never use.
type universe struct {
	keys  [][]byte
	cache map[string]*big.Int
}

func newUniverse() *universe {
	u := &universe{cache: map[string]*big.Int{}}
	values := []string{"", "a", "ab", "$", "+", "z", "az", "abz", "$z", "+z"}
	var grow func(key string, depth int)
	grow = func(key string, depth int) {
		if depth == 4 {
			u.keys = append(u.keys, []byte(key+"z"))
			return
		}
		for _, v := range values {
			u.keys = append(u.keys, append([]byte{}, key+v...))
			grow(key+v+"/", depth+1)
		}
	}
	grow("", 1)
	return u
}

// matching returns a bit for each key that one of the filters matches.
func (u *universe) matching(filters ...wire.KeyFilter) *big.Int {
	all := new(big.Int)
	for _, f := range filters {
		name := string(rune(f.Kind)) + string(f.Text)
		if u.cache[name] == nil {
			var m Matcher[int]
			m.Add(0, f)
			bits := new(big.Int)
			for i, key := range u.keys {
				if m.Matches(&batch.Record{Key: key}) {
					bits.SetBit(bits, i, 1)
				}
			}
			u.cache[name] = bits
		}
		all.Or(all, u.cache[name])
	}
	return all
}

func subset(inner, outer *big.Int) bool { return new(big.Int).AndNot(inner, outer).Sign() == 0 }

func randomSetFilter(random *rand.Rand) wire.KeyFilter {
	levels := make([]string, 1+random.IntN(3))
	for i := range levels {
		levels[i] = []string{"", "a", "a", "ab", "$", "+", "+", "+"}[random.IntN(8)]
	}
	kind := []wire.FilterKind{wire.FilterExact, wire.FilterPrefix, wire.FilterPattern, wire.FilterPattern}[random.IntN(4)]
	if last := len(levels) - 1; kind == wire.FilterPattern && (random.IntN(2) == 0 || last == 0 && levels[0] == "") {
		levels[last] = "#"
	}
	return wire.KeyFilter{Kind: kind, Text: []byte(strings.Join(levels, "/"))}
}

func TestSetsAgainstBruteForce(t *testing.T) {
	random, u := rand.New(rand.NewPCG(4, 6)), newUniverse()
	var narrowed, inexpressible, shared int
	for range 8000 {
		f, g := randomSetFilter(random), randomSetFilter(random)
		want := new(big.Int).And(u.matching(f), u.matching(g))
		both, overlap := SetOf(f).Intersect(SetOf(g))
		require.Equal(t, want.Sign() != 0, overlap, "%q and %q", f, g)
		require.Zero(t, u.matching(f).Cmp(u.matching(SetOf(f).Filters()...)), "%q", f)
		if !overlap {
			both, want = SetOf(f), u.matching(f)
		} else if filters := both.Filters(); filters == nil {
			inexpressible++
		} else {
			narrowed++
			require.NoError(t, Validate(filters...))
			require.Zero(t, want.Cmp(u.matching(filters...)), "%q and %q gave %q", f, g, filters)
		}
		require.True(t, subset(want, u.matching(both.Cover()...)), "%q and %q", f, g)

		var filters []wire.KeyFilter
		var union []Set
		alone := false
		for range random.IntN(8) {
			h := randomSetFilter(random)
			filters, union, alone = append(filters, h), append(union, SetOf(h)), alone || subset(want, u.matching(h))
		}
		within := subset(want, u.matching(filters...))
		require.Equal(t, within, both.Within(union), "%q and %q within %q", f, g, filters)
		if within && !alone {
			shared++
		}
	}
	require.Positive(t, min(narrowed, inexpressible, shared), "each kind of case must occur")
}
