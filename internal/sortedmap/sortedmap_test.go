package sortedmap

import (
	"maps"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"
)

func TestAgreesWithAMap(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		var m Map[int, int]
		want := map[int]int{}
		change := func() {
			for _, key := range rapid.SliceOfN(rapid.IntRange(0, 40), 0, 60).Draw(t, "keys") {
				if value := rapid.IntRange(0, 3).Draw(t, "value"); value == 0 {
					m = m.Without(key)
					delete(want, key)
				} else {
					m, want[key] = m.With(key, value), value
				}
			}
		}
		change()
		old, oldWant := m, maps.Clone(want)
		change()
		require.Equal(t, oldWant, maps.Collect(old.All()), "the original never changes")
		require.Equal(t, len(want), m.Len())

		var rebuilt Map[int, int]
		var values []int
		for _, key := range slices.Sorted(maps.Keys(want)) {
			require.Equal(t, want[key], m.Get(key))
			rebuilt, values = rebuilt.With(key, want[key]), append(values, want[key])
		}
		require.Equal(t, values, slices.Collect(m.Values()))
		require.Equal(t, rebuilt, m, "the shape does not depend on the history")

		last := -1
		m.Compare(old, func(key, before, after int) {
			require.Greater(t, key, last)
			require.Equal(t, oldWant[key], before)
			last, oldWant[key] = key, after
		})
		maps.DeleteFunc(oldWant, func(_, value int) bool { return value == 0 })
		require.Equal(t, want, oldWant)
	})
}

func TestCompareSkipsWhatIsShared(t *testing.T) {
	var old Map[int, bool]
	for key := range 50_000 {
		old = old.With(2*key, true)
	}
	visits := 0
	old.With(777, true).Without(20_000).Compare(old, func(int, bool, bool) { visits++ })
	require.Less(t, visits, 500)
}
